//! An app uses MongoDB in a cluster whose operator has added it.

use flynn_harness::ClusterOptions;
use flynn_scenarios::User;

use super::{cluster, wait_for_output};
use crate::users_push_code::{Repository, assert_contains};

const IMAGES: &[&str] = &["mongodb"];
const READ: &str = "db.fish.findOne().name";

fn eval(app: &str, script: &str) -> String {
    format!("flynn -a {app} mongodb mongo -- --quiet --eval '{script}'")
}

mod slow {
    use super::*;

    #[test]
    fn documents_are_dumped_copied_and_backed_up() {
        let platform = cluster(ClusterOptions::default(), IMAGES, None);
        let user = User::at(&platform).unwrap();
        let shop = Repository::new(&platform, &user, "shop");
        shop.commit("index.html", "shop");
        shop.run("flynn create shop; flynn resource add mongodb; git push -q flynn main");
        shop.run(&eval("shop", r#"db.fish.insertOne({name: "cod"})"#));
        assert_contains(&shop.run("flynn resource info mongodb"), &["flynn-mongodb-8"]);

        shop.run(
            "flynn mongodb dump -q -f dump; flynn export -q -f shop.tar; flynn cluster backup -q --file cluster.tar",
        );
        for restore in ["flynn mongodb restore -q -f dump", "flynn cluster restore -q -y --file cluster.tar"] {
            shop.run(&format!("{}; {restore}", eval("shop", "db.fish.drop()")));
            assert_eq!(shop.run(&eval("shop", READ)), "cod\n");
        }
        assert_contains(&shop.run("flynn backup run; flynn backup"), &["good"]);
        shop.run("flynn import -q -n twin -f shop.tar; flynn -a twin resource move mongodb --dedicated");
        assert_eq!(shop.run(&eval("twin", READ)), "cod\n");

        let backup = tempfile::NamedTempFile::new().unwrap();
        std::fs::copy(shop.dir().join("cluster.tar"), &backup).unwrap();
        platform.cluster.down().unwrap();
        let platform = cluster(ClusterOptions::default(), IMAGES, Some(backup.path()));
        let user = User::at(&platform).unwrap();
        wait_for_output(&Repository::new(&platform, &user, "shell"), &eval("shop", READ), "cod");
        platform.cluster.down().unwrap();
    }
}
