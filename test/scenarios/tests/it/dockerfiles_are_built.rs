//! Users push a Dockerfile whose base image is in a registry that requires a login.

use flynn_scenarios::{CHANGE_TIMEOUT, Platform, User};

use crate::users_push_code::{Repository, assert_contains};

/// Serves the image that [`crate::images_are_pushed`] has made by a registry at `$ADDRESS`, as long as the shell runs.
/// Its user is `me`, with the password `tr0ub4dor`.
const REGISTRY: &str = r#"
cat >registry.yml <<END
{version: 0.1, log: {level: error}, storage: {filesystem: {rootdirectory: $PWD/registry}}, http: {addr: $ADDRESS},
 auth: {htpasswd: {realm: registry, path: $PWD/users}}}
END
echo 'me:$2b$04$abcdefghijklmnopqrstuuVk01tjoqhIeLda8Ir/l5B4cBden/OfS' >users
docker-registry serve registry.yml >registry.log 2>&1 &
trap "kill $!" EXIT
curl() { command curl -sfu me:tr0ub4dor "$@"; }
base=http://$ADDRESS/v2/base
until curl http://$ADDRESS/v2/; do kill -0 $! || { cat registry.log; exit 1; }; sleep 0.1; done
blob() {
  digest=sha256:$(sha256sum $1 | cut -d ' ' -f 1)
  place=$(curl -i -X POST $base/blobs/uploads/ | tr -d '\r' | sed -n 's/^Location: //p')
  curl -X PUT -H 'Content-Type: application/octet-stream' --data-binary @$1 "$place&digest=$digest"
  echo "{\"mediaType\": \"application/vnd.oci.image.$2\", \"digest\": \"$digest\", \"size\": $(stat -c %s $1)}"
}
kind=application/vnd.oci.image.manifest.v1+json
cat >manifest.json <<END
{"schemaVersion": 2, "mediaType": "$kind", "config": $(blob config.json config.v1+json),
 "layers": [$(blob one.tar layer.v1.tar), $(blob two.tar layer.v1.tar)]}
END
curl -X PUT -H "Content-Type: $kind" --data-binary @manifest.json $base/manifests/latest
"#;

/// Pushes without a login, with an interruption, successfully, and with changed pages. Then pulls an image with the
/// login.
const PUSHES: &str = r#"
cd ../shop
git push flynn main || echo refused
echo ====
echo tr0ub4dor | flynn docker set-login http://$ADDRESS me
sed -i 's/read page/echo hang$((0))ing; sleep 1000; &/' Dockerfile
git commit -qam hang
setsid git push flynn main >../interrupted 2>&1 & push=$!
until grep -q hang0ing ../interrupted; do kill -0 $push || { cat ../interrupted; exit 1; }; sleep 0.1; done
kill -- -$push
cat ../interrupted
echo ====
git revert -n HEAD
git commit -qm again
until git push flynn main >../push 2>&1; do grep 'Another push' ../push || break; sleep 0.5; done
cat ../push
echo ====
echo another page >pages/index.html
echo 'release: echo of the Procfile' >Procfile
git add -A
git commit -qm pages
echo '{"env": {"HOSTNAME": "0.0.0.0"}, "processes": {"release": {"args": ["sh", "-c", "echo migrated at $HOSTNAME"]}}}' >../types
flynn release update ../types
git push flynn main
echo ====
mkdir -p ~/.docker
echo "{\"auths\": {\"$ADDRESS\": {\"auth\": \"$(printf me:tr0ub4dor | base64)\"}}}" >~/.docker/config.json
flynn create -r '' pulled
flynn -a pulled docker push http://$ADDRESS/base
flynn -a pulled scale app=1
flynn run ls /
flynn create -r '' fetched-image
echo tr0ub4dor | flynn -a fetched-image docker set-login http://$ADDRESS me
flynn -a fetched-image deploy image http://$ADDRESS/base
"#;

const DOCKERFILE: &str = "FROM BASE AS build
USER root
ARG WORD=packed
RUN read _ root _ </proc/self/uid_map; echo \"root is $root.\"; echo installing; echo once >/installed
COPY pages /out
RUN --mount=type=secret,id=KEY,env=KEY read page </out/index.html; read once </installed; \\
    echo \"$page $WORD $once by $(id -u), $COLOUR $KEY\" >/out/index.html
FROM BASE
COPY --from=build /out .
";

/// The cluster has the base image's layers already.
pub(crate) fn a_dockerfile_is_built(platform: &Platform, user: &User<'_>) {
    let shop = Repository::new(platform, user, "shop");
    let address = format!("{}:5050", platform.cluster.host(0).ip());
    shop.commit("pages/index.html", "a page\n");
    shop.commit("pages/notes", "not for others\n");
    shop.commit(".dockerignore", "**/notes\n");
    shop.commit("Dockerfile", &DOCKERFILE.replace("BASE", &format!("http://{address}/base")));
    shop.run("flynn create shop; flynn env set WORD=built KEY=hidden");
    let remedy = format!("flynn cluster network allow {}", platform.cluster.host(0).ip());
    assert_contains(&shop.refused("git push flynn main"), &[&remedy]);
    shop.run(&remedy);
    let output = shop.run(&format!("cd ../image; ADDRESS={address}; {REGISTRY}{PUSHES}"));
    let [refused, interrupted, first, second, pulled] = output.split("====\n").collect::<Vec<_>>()[..] else {
        panic!("{output}")
    };
    assert_contains(refused, &["without a login: `flynn docker set-login", "refused"]);
    assert_contains(interrupted, &["installing", "hang0ing"]);
    let root_of_jobs = shop.run("flynn run sh -c 'read _ root _ </proc/self/uid_map; echo root is $root.'");
    assert_contains(interrupted, &[root_of_jobs.trim()]);
    assert!(!first.contains("installing"), "what was done before an interruption is not done again: {first}");
    let steps = ["done by an earlier build", "-----> COPY --from=build", "files are new or changed", "deployed"];
    assert_contains(first, &steps);
    assert_contains(second, &["were done by an earlier build", "-----> COPY pages", "Application deployed"]);
    assert_contains(second, &["ignores the Procfile", "migrated at 0.0.0.0"]);
    assert!(!second.contains("installing") && !output.contains("hidden") && !output.contains("tr0ub4dor"), "{output}");
    assert_contains(pulled, &["fetching image", "Docker image deployed"]);
    platform.wait_for_response("shop", "another page built once by 0, blue hidden", CHANGE_TIMEOUT).unwrap();
    platform.wait_for_response("pulled", "second", CHANGE_TIMEOUT).unwrap();
    platform.wait_for_response("fetched-image", "second", CHANGE_TIMEOUT).unwrap();
    // The app's jobs do not get the build's files or credentials.
    let inside = shop.run("flynn run sh -c 'ls; echo \"${DOCKER_AUTH_CONFIG-none}\"'");
    assert_eq!(inside, "index.html\nnone\n");
}
