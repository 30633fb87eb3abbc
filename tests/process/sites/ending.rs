//! No command ends the mirroring of a keyspace, unless the operator has asked for that.

use super::Site;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drop_and_a_restore_are_refused_until_the_sites_are_removed() {
    let (eu, us) = (Site::start("eu", 0xa1, 1).await, Site::start("us", 0xb1, 1).await);
    let shell = &eu.shell;
    shell.all(&["keyspace create carts", "put a 1 --keyspace carts", "backup create PLACE"]);
    for keyspace in ["default", "carts"] {
        shell.exits(0, &format!("site add us --as eu --keyspace {keyspace} --at {}", us.address()));
    }
    let before = shell.json("keyspace list");
    let replace = "backup restore PLACE --keyspace default --replace-default";
    for (code, line, keyspace) in [
        (2, "keyspace drop carts --yes", "carts"),
        (4, replace, "default"),
        (4, "backup restore PLACE --keyspace carts --as default", "default"),
    ] {
        shell.says(code, line, &format!("`quoral site remove us --keyspace {keyspace}`"));
    }
    let advice = shell.exits(2, "keyspace drop default --yes").said;
    assert!(!advice.contains("site remove"), "it can't be dropped anyway: {advice}");
    assert_eq!(shell.json("keyspace list"), before);

    shell.all(&["site remove us --keyspace carts --yes", "keyspace drop carts --yes"]);
    shell.says(0, "backup restore PLACE", "default stays as it is");
    assert_eq!(eu.status().await.sites.len(), 1);
    shell.all(&["site remove us --yes", replace]);

    let third = Site::start("asia", 0xc1, 1).await;
    third.shell.says(
        2,
        &format!("site add us --as asia --at {} --erase", us.address()),
        "its link to site \"eu\"",
    );
}
