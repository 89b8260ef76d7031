//! A company sets its proxy and certificate authority once, and every part of a build uses them.

use flynn_harness::ClusterOptions;
use flynn_scenarios::{CHANGE_TIMEOUT, Platform, User};

use crate::users_push_code::{Repository, assert_contains};

/// Makes the company's files: a buildpack, a git repository and an image, and a certificate for their server.
const FILES: &str = r#"
key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
openssl req -x509 $key -subj /CN=Company -keyout ca.key -out ca.pem
openssl req -x509 $key -subj /CN=files -CA ca.pem -CAkey ca.key -keyout server.key -out server.pem \
  -addext subjectAltName=IP:192.0.2.1 -addext basicConstraints=CA:FALSE
mkdir -p www/v2/base/manifests www/v2/base/blobs bin root/bin
echo secure >www/secure.txt; echo plain >www/plain.txt
printf '#!/bin/sh\n' >bin/detect
printf '#!/bin/sh\n{ cat words/*; curl -sS https://192.0.2.1:8443/secure.txt; echo $GOPROXY; } | xargs >index.html\n' >bin/compile
chmod +x bin/*; tar -czf www/pack.tgz bin
echo submodule >word; git add word; git commit -qm word
git clone -q --bare . www/words.git; git -C www/words.git update-server-info
cp /bin/busybox root/bin; for name in sh cat grep httpd xargs; do ln -s busybox root/bin/$name; done
tar -cf layer -C root bin
blob() {
  digest=sha256:$(sha256sum $1 | cut -d ' ' -f 1); cp $1 www/v2/base/blobs/$digest
  echo "{\"mediaType\": \"application/vnd.oci.image.$2\", \"digest\": \"$digest\", \"size\": $(stat -c %s $1)}"
}
layer=$(blob layer layer.v1.tar)
echo "{\"architecture\": \"amd64\", \"os\": \"linux\", \"rootfs\": {\"diff_ids\": [\"sha256:$(sha256sum layer | cut -d ' ' -f 1)\"]}}" >config
echo "{\"schemaVersion\": 2, \"config\": $(blob config config.v1+json), \"layers\": [$layer]}" >www/v2/base/manifests/latest
"#;

/// Serves the files at a second address of the host, and only to the proxy, which connects from that address.
const SERVER: &str = r#"
import functools, http.server, ssl, threading
files = functools.partial(http.server.SimpleHTTPRequestHandler, directory="www")
http.server.HTTPServer.verify_request = lambda server, request, client: client[0] == "192.0.2.1"
plain, secure = (http.server.ThreadingHTTPServer(("192.0.2.1", port), files) for port in (8080, 8443))
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("server.pem", "server.key")
secure.socket = tls.wrap_socket(secure.socket, server_side=True)
threading.Thread(target=plain.serve_forever).start()
secure.serve_forever()
"#;

/// Both end with the host.
const START: &str = r#"
ip address add 192.0.2.1/32 dev lo
printf 'Port 3128\nBasicAuth me tr0ub4dor\n' >proxy.conf
setsid tinyproxy -d -c proxy.conf >proxy.log 2>&1 & proxy=$!
setsid python3 server.py >server.log 2>&1 &
until curl -sf -x me:tr0ub4dor@127.0.0.1:3128 http://192.0.2.1:8080/plain.txt; do kill -0 $proxy $!; sleep 0.1; done
"#;

const DOCKERFILE: &str = r#"FROM 192.0.2.1:8443/base
ADD https://192.0.2.1:8443/secure.txt http://192.0.2.1:8080/plain.txt /www/
COPY ca.pem /
RUN grep -qF "$(grep -m 1 -v CERTIFICATE /ca.pem)" $SSL_CERT_FILE && echo $GOPROXY ${https_proxy%%:*} | cat /www/* - | xargs >/index
CMD cat /index >/www/index.html; httpd -f -p 8080 -h /www
"#;

#[test]
fn builds_use_the_clusters_proxy_and_certificate_authority() {
    let platform = Platform::up(ClusterOptions::default()).unwrap();
    let user = User::at(&platform).unwrap();
    let company = Repository::new(&platform, &user, "company");
    company.write("server.py", SERVER.as_bytes());
    company.run(&format!("{FILES}{START}"));
    let proxy = format!("http://me:tr0ub4dor@{}:3128", platform.cluster.host(0).ip());
    assert_contains(&company.refused("flynn cluster build-env set --ca-cert word"), &["not in PEM format"]);
    assert_contains(&company.refused("flynn cluster build-env set --ca-cert ca.key"), &["private key"]);
    company.run(&format!(
        "flynn cluster build-env set --ca-cert ca.pem HTTPS_PROXY={proxy} http_proxy={proxy} GOPROXY=mirror"
    ));
    assert_contains(&company.run("flynn cluster build-env"), &["\nGOPROXY=mirror\n"]);

    let site = Repository::new(&platform, &user, "site");
    site.run("git -c protocol.file.allow=always submodule -q add ../company words");
    site.commit("Procfile", "web: /runner/static .\n");
    site.commit(".buildpacks", "https://192.0.2.1:8443/pack.tgz\n");
    site.commit(".gitmodules", "[submodule \"words\"]\npath = words\nurl = https://192.0.2.1:8443/words.git\n");
    site.run("flynn create site; git push flynn main");
    platform.wait_for_response("site", "submodule secure mirror", CHANGE_TIMEOUT).unwrap();

    let image = Repository::new(&platform, &user, "image");
    image.run("cp ../company/ca.pem .");
    image.commit("Dockerfile", DOCKERFILE);
    image.run("flynn create image; git push flynn main");
    platform.wait_for_response("image", "plain secure mirror http", CHANGE_TIMEOUT).unwrap();
    for app in [&site, &image] {
        assert_eq!(app.run("flynn run sh -c 'echo ${GOPROXY-none} ${SSL_CERT_FILE-none}'"), "none none\n");
    }

    company.run("flynn cluster build-env unset CA_CERTIFICATE");
    assert_contains(&site.refused("flynn build again"), &["certificate"]);
}
