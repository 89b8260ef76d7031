use flynn_backup::restore::{LOADING_VARIABLE, RestoreAction};
use flynn_types::access::AppAccess;
use flynn_types::backup::SavedVolume;
use flynn_types::controller::{App, Resource, ResourceAttachment, app_meta};
use flynn_types::deleted::DeletedObject;
use flynn_types::engine::InstanceName;
use flynn_types::operation::former_name;

use super::*;

/// The backup has the app `shop` of the team `web`, with the id 1 and the database `db`. The cluster has only the teams.
struct Case {
    saved: Vec<SavedApp>,
    /// The names of the backup's apps that `--app` leaves out, by their ids.
    left_out: BTreeMap<String, String>,
    saved_teams: BTreeMap<String, String>,
    live: LiveCluster,
    is_copy: bool,
}

/// Changes the default case.
type Change = fn(&mut Case);

fn ids() -> Ids {
    Ids("key".into())
}

fn teams(teams: &[(&str, &str)]) -> BTreeMap<String, String> {
    teams.iter().map(|(name, id)| ((*name).to_owned(), (*id).to_owned())).collect()
}

fn main(id: &str) -> ResourceAttachment {
    let external_id = format!("/instances/flynn-postgres-17/{id}:{id}");
    let resource = Resource { id: id.to_owned(), external_id, ..Resource::default() };
    ResourceAttachment { resource, provider_name: "postgres".to_owned(), name: String::new(), is_main: true }
}

fn former(id: &str) -> ResourceAttachment {
    ResourceAttachment { name: former_name(id), is_main: false, ..main(id) }
}

impl Case {
    fn new(change: Change) -> Self {
        let saved_teams = teams(&[("default", "d"), ("web", "w"), ("other", "o")]);
        let live = LiveCluster { teams: saved_teams.clone(), ..LiveCluster::default() };
        let mut case = Self { saved: Vec::new(), left_out: BTreeMap::new(), saved_teams, live, is_copy: false };
        case.save("1", "shop", &[main("db")]);
        change(&mut case);
        case
    }

    fn save(&mut self, id: &str, name: &str, attachments: &[ResourceAttachment]) {
        let app = App { id: id.to_owned(), name: name.to_owned(), ..App::default() };
        let access = AppAccess { team: "web".to_owned(), ..AppAccess::default() };
        self.saved.push(SavedApp { app, access, attachments: attachments.to_vec(), ..SavedApp::default() });
    }

    fn add(&mut self, id: &str, name: &str, team: &str, attachments: &[ResourceAttachment]) -> &mut Self {
        let app = App { id: id.to_owned(), name: name.to_owned(), ..App::default() };
        self.live.apps.push(LiveApp { app, team: team.to_owned(), attachments: attachments.to_vec(), project: None });

        for ResourceAttachment { resource, .. } in attachments {
            match self.live.resources.iter_mut().find(|it| it.id == resource.id) {
                Some(known) => known.apps.push(id.to_owned()),
                None => self.live.resources.push(Resource { apps: vec![id.to_owned()], ..resource.clone() }),
            }
        }
        for attachment in self.live.apps.iter_mut().flat_map(|app| &mut app.attachments) {
            attachment.resource =
                self.live.resources.iter().find(|it| it.id == attachment.resource.id).unwrap().clone();
        }
        self
    }

    fn own(&mut self, attachments: &[ResourceAttachment]) -> &mut Self {
        self.add("1", "shop", "web", attachments)
    }

    fn newer(&mut self, attachments: &[ResourceAttachment]) -> &mut Self {
        self.add("7", "newer", "web", attachments)
    }

    /// An earlier restore has replaced the deleted app, which was then undeleted under another name, with its database.
    fn restored_beside_undeleted(&mut self, attachments: &[ResourceAttachment]) -> &mut Self {
        self.add("1", "old", "web", &[main("db")]).restored_before(attachments)
    }

    fn restored_before(&mut self, attachments: &[ResourceAttachment]) -> &mut Self {
        self.add(&ids().of_app("1")[1], "shop", "web", attachments)
    }

    /// Like [`Self::restored_beside_undeleted`], for the app `blog`, which shared `db` and is outside the restore.
    fn blog_beside_undeleted(&mut self, present_name: &str, present_database: &str) -> &mut Self {
        self.left_out.insert("2".to_owned(), "blog".to_owned());
        self.add("2", "old", "web", &[main("db")]);
        self.add(&ids().of_app("2")[1], present_name, "web", &[main(present_database)])
    }

    fn namesake(&mut self, team: &str) -> &mut Self {
        self.add("9", "shop", team, &[])
    }

    fn meta(&mut self, key: &str, value: &str) -> &mut Self {
        self.live.apps[0].app.meta.insert(key.to_owned(), value.to_owned());
        self
    }

    fn delete(&mut self, id: &str, kind: &str) {
        self.live.deleted.push(DeletedObject { id: id.to_owned(), kind: kind.to_owned(), ..DeletedObject::default() });
    }

    fn in_another_cluster(&mut self) -> &mut Self {
        self.live.teams = teams(&[("default", "x"), ("web", "y")]);
        self
    }

    fn with_name_of_team_taken(&mut self) -> &mut Self {
        self.live.teams.insert("web".to_owned(), "later".to_owned());
        self
    }

    fn in_platform_server(&mut self) -> &mut Self {
        "/databases/db:db".clone_into(&mut self.saved[0].attachments[0].resource.external_id);
        self
    }

    fn copy(&mut self) -> &mut Self {
        self.is_copy = true;
        "twin".clone_into(&mut self.saved[0].app.name);
        self
    }

    fn with_plan<T>(&self, read: impl FnOnce(&Plan<'_>) -> T) -> T {
        let mut names = self.left_out.clone();
        names.extend(self.saved.iter().map(|it| (it.app.id.clone(), it.app.name.clone())));
        let backup = Backup { apps: &self.saved, names: &names, teams: &self.saved_teams, is_copy: self.is_copy };
        read(&Plan::new(&backup, &self.live, &ids()))
    }

    fn target(&self) -> String {
        self.with_plan(|plan| match &plan.apps[0].target {
            Target::New => format!("new in {}", plan.apps[0].team),
            Target::Existing(live) => format!("replaces {}", live.app.name),
            Target::LeftOut => "left out".to_owned(),
            Target::Refused(reason) => format!("refused: {reason}"),
        })
    }

    fn action(&self) -> String {
        self.with_plan(|plan| match plan.databases.get("db") {
            Some(DatabaseAction::Stay { resource, users }) => format!("{} stays for {}", resource.id, users.join(",")),
            Some(action) => format!("{action:?}"),
            None => "nothing".to_owned(),
        })
    }
}

#[test]
fn a_restore_finds_its_own_app_and_refuses_all_others() {
    const OTHER_TEAM: &str = "refused: its name now belongs to an app of another team";
    let cases: &[(&str, Change, &str)] = &[
        ("purged", |_| {}, "new in web"),
        ("unchanged", |it| _ = it.own(&[]), "replaces shop"),
        ("renamed", |it| _ = it.add("1", "store", "web", &[]).namesake("other"), "replaces store"),
        ("moved to another team", |it| _ = it.add("1", "shop", "other", &[]), "replaces shop"),
        ("created again by its team", |it| _ = it.namesake("web"), "replaces shop"),
        ("name taken by another team", |it| _ = it.namesake("other"), OTHER_TEAM),
        ("name taken by the platform", |it| _ = it.namesake("").meta(app_meta::SYSTEM, "true"), "left out"),
        (
            "restored, renamed and moved",
            |it| _ = it.add(&ids().of_app("1")[2], "store", "other", &[]),
            "replaces store",
        ),
        (
            "restored, and the original undeleted",
            |it| _ = it.add("1", "old", "web", &[]).add(&ids().of_app("1")[1], "shop", "web", &[]),
            "replaces shop",
        ),
        (
            "deleted, while the app that an earlier restore made of it is in the backup too",
            |it| it.add(&ids().of_app("1")[1], "store", "web", &[]).save(&ids().of_app("1")[1], "store", &[]),
            "new in web",
        ),
        (
            "restored and renamed, and the original undeleted",
            |it| _ = it.add("1", "old", "web", &[]).add(&ids().of_app("1")[1], "store", "web", &[]),
            "refused: it may be any of the apps old, store, of which the first is the oldest.",
        ),
        (
            "deleted, while the app that an earlier restore made of it is in the backup too, and was restored again",
            |it| it.add(&ids().of_app("1")[2], "store", "web", &[]).save(&ids().of_app("1")[1], "store", &[]),
            "new in web",
        ),
        (
            "restored again from an older backup, while the undeleted original is in this backup too",
            |it| {
                it.saved[0].app.id = ids().of_app("1").remove(1);
                it.add(&ids().of_app("1")[2], "shop", "web", &[]).save("1", "old", &[]);
            },
            "replaces shop",
        ),
        (
            "name taken by another saved app",
            |it| it.namesake("web").save("9", "blog", &[]),
            "refused: its name now belongs to an app that has another name",
        ),
        ("team's name taken", |it| _ = it.with_name_of_team_taken(), "new in web-w"),
        ("team's name and app's name taken", |it| _ = it.with_name_of_team_taken().namesake("web"), OTHER_TEAM),
        ("another cluster", |it| _ = it.in_another_cluster(), "new in web"),
        ("another cluster's team of that name", |it| _ = it.in_another_cluster().namesake("web"), OTHER_TEAM),
        ("another cluster's default team", |it| _ = it.in_another_cluster().namesake("default"), OTHER_TEAM),
        (
            "both in a default team",
            |it| it.in_another_cluster().namesake("default").saved[0].access.team = "default".into(),
            "replaces shop",
        ),
        ("a copy", |it| _ = it.own(&[]).copy(), "new in web"),
        (
            "a copy onto an app that a developer has marked",
            |it| _ = it.copy().add("9", "twin", "web", &[]).meta(app_meta::UNFINISHED_RESTORE, "true"),
            "refused: the app twin exists",
        ),
        (
            "a copy onto an app with the mark of another",
            |it| _ = it.copy().add("9", "twin", "web", &[]).meta(app_meta::UNFINISHED_RESTORE, &ids().mark("8", "1")),
            "refused: the app twin exists",
        ),
        (
            "an interrupted copy",
            |it| _ = it.copy().add("9", "twin", "web", &[]).meta(app_meta::UNFINISHED_RESTORE, &ids().mark("9", "1")),
            "replaces twin",
        ),
        ("no dump", |it| it.saved[0].missing_databases.push("db".into()), "refused: the backup lacks the data"),
        ("no volume", |it| it.own(&[]).saved[0].missing_volumes.push("/data".into()), "refused: the backup lacks its"),
        ("no volume, and no app", |it| it.saved[0].missing_volumes.push("/data".into()), "new in web"),
    ];
    for (name, change, expected) in cases {
        let target = Case::new(*change).target();
        assert!(target.starts_with(expected), "{name}: {target}");
    }
}

#[test]
fn a_saved_link_leads_to_the_restored_app_and_not_to_its_undeleted_original() {
    let case = Case::new(|it| _ = it.restored_beside_undeleted(&[]));
    case.with_plan(|plan| assert_eq!(plan.present_id("1"), Ok(ids().of_app("1")[1].as_str())));

    let renamed = Case::new(|it| _ = it.add("1", "old", "web", &[]).add(&ids().of_app("1")[1], "store", "web", &[]));
    renamed
        .with_plan(|plan| assert_eq!(plan.present_id("1").unwrap_err(), "shop may now be any of the apps old, store"));

    let deleted = Case::new(|it| _ = it.namesake("web"));
    deleted.with_plan(|plan| assert_eq!(plan.present_id("1"), Ok("1")));
}

#[test]
fn a_restore_overwrites_no_data_that_the_cluster_has() {
    let cases: &[(&str, Change, &str)] = &[
        ("purged", |_| {}, "Recreate"),
        ("attached", |it| _ = it.own(&[main("db")]), "LoadBeside"),
        ("detached", |it| it.live.resources.push(main("db").resource), "LoadBeside"),
        ("deleted", |it| it.delete("db", "postgres"), "LoadBeside"),
        ("deleted with its app", |it| it.delete("1", DeletedObject::APP), "LoadBeside"),
        ("replaced before", |it| _ = it.own(&[former("db"), main("next")]), "LoadBeside"),
        (
            "half loaded by an interrupted restore",
            |it| {
                let env = [(LOADING_VARIABLE.to_owned(), "shop".to_owned())].into();
                it.live.resources.push(Resource { env, ..main("db").resource });
            },
            "Recreate",
        ),
        (
            "in a lost instance",
            |it| it.live.broken_instances.extend(InstanceName::parse("flynn-postgres-17")),
            "LoadDedicated",
        ),
        ("shared with a newer app", |it| _ = it.own(&[main("db")]).newer(&[main("db")]), "db stays for newer"),
        ("left to a newer app", |it| _ = it.newer(&[main("db")]), "db stays for newer"),
        (
            "left to an app that has moved to another team",
            |it| _ = it.add("7", "newer", "other", &[main("db")]),
            "LoadBeside",
        ),
        (
            "shared with another team by an administrator",
            |it| _ = it.own(&[main("db")]).add("7", "newer", "other", &[main("db")]),
            "db stays for newer",
        ),
        ("undeleted with its app", |it| _ = it.restored_beside_undeleted(&[main("next")]), "LoadBeside"),
        ("undeleted, and then shared", |it| _ = it.restored_beside_undeleted(&[main("db")]), "db stays for old"),
        (
            "undeleted, and its successor shared",
            |it| _ = it.restored_beside_undeleted(&[main("next")]).newer(&[main("next")]),
            "next stays for newer",
        ),
        (
            "undeleted, and shared by the undeleted app",
            |it| _ = it.restored_beside_undeleted(&[main("next")]).newer(&[main("db")]),
            "LoadBeside",
        ),
        (
            "undeleted, and shared with another app of the backup",
            |it| it.restored_beside_undeleted(&[main("next")]).newer(&[main("db")]).save("7", "newer", &[]),
            "LoadBeside",
        ),
        (
            "undeleted with another app that shared it, which is outside the restore",
            |it| _ = it.blog_beside_undeleted("blog", "next").restored_before(&[main("next")]),
            "next stays for blog",
        ),
        (
            "the same, after the restored one of the two was renamed",
            |it| _ = it.blog_beside_undeleted("news", "next").restored_before(&[main("next")]),
            "next stays for news",
        ),
        (
            "left to another restored app and its undeleted original",
            |it| _ = it.blog_beside_undeleted("blog", "db"),
            "db stays for old,blog",
        ),
        (
            "undeleted with another app that shared it, while this app is still deleted",
            |it| _ = it.blog_beside_undeleted("blog", "next"),
            "db stays for old",
        ),
        ("moved, and then purged", |it| _ = it.own(&[main("next")]), "LoadBeside"),
        (
            "replaced, and then shared",
            |it| _ = it.own(&[former("db"), main("next")]).newer(&[former("db"), main("next")]),
            "next stays for newer",
        ),
        (
            "shared within the restore",
            |it| it.own(&[main("db")]).newer(&[main("db")]).save("7", "newer", &[main("db")]),
            "LoadBeside",
        ),
        (
            "shared with a refused app",
            |it| {
                it.own(&[main("db")]).newer(&[main("db")]).save("7", "newer", &[main("db")]);
                it.saved[1].missing_volumes.push("/data".into());
            },
            "db stays for newer",
        ),
        ("of a refused app", |it| _ = it.namesake("other"), "nothing"),
        ("copied", |it| _ = it.own(&[main("db")]).copy(), "LoadBeside"),
        ("copied in another cluster", |it| _ = it.copy(), "LoadBeside"),
        ("replaced before the backup", |it| it.own(&[former("db")]).saved[0].attachments = vec![former("db")], "Skip"),
        ("in the platform's server", |it| _ = it.in_platform_server().own(&[main("db")]), "Swap"),
        ("there, and copied", |it| _ = it.in_platform_server().own(&[main("db")]).copy(), "LoadBeside"),
        (
            "there, and shared",
            |it| _ = it.in_platform_server().own(&[main("db")]).newer(&[main("db")]),
            "db stays for newer",
        ),
        (
            "there, and kept by another app",
            |it| _ = it.in_platform_server().own(&[main("db")]).newer(&[former("db")]),
            "LoadBeside",
        ),
        (
            "there, and attached to another saved app since the backup",
            |it| it.in_platform_server().own(&[main("db")]).newer(&[main("db")]).save("7", "newer", &[]),
            "LoadBeside",
        ),
        (
            "there, and shared within the restore",
            |it| it.in_platform_server().own(&[main("db")]).newer(&[main("db")]).save("7", "newer", &[main("db")]),
            "Swap",
        ),
    ];
    for (name, change, expected) in cases {
        assert_eq!(Case::new(*change).action(), *expected, "{name}");
    }
}

#[test]
fn a_plan_that_is_confirmed_after_the_cluster_has_changed_loads_nothing() {
    fn half_loaded(case: &mut Case) {
        let env = [(LOADING_VARIABLE.to_owned(), "db of shop".to_owned())].into();
        case.live.resources.push(Resource { env, ..main("db").resource });
    }
    fn swappable(case: &mut Case) {
        case.in_platform_server().own(&[main("db")]);
    }

    // Each case has the cluster at the time of the plan, the cluster at the time of the load, and whether the plan is stale.
    let cases: &[(&str, Change, Change, bool)] = &[
        ("unchanged", |_| {}, |_| {}, false),
        ("another app deleted", |_| {}, |it| it.delete("5", DeletedObject::APP), false),
        ("restored", |_| {}, |it| _ = it.own(&[main("db")]), true),
        ("restored, and detached", |_| {}, |it| it.live.resources.push(main("db").resource), true),
        ("restored, and removed", |_| {}, |it| it.delete("db", "postgres"), true),
        ("restored, and deleted with its app", |_| {}, |it| it.delete("1", DeletedObject::APP), true),
        ("being restored", |_| {}, half_loaded, true),
        ("interrupted before the plan", half_loaded, half_loaded, false),
        ("finished after the plan", half_loaded, |it| _ = it.own(&[main("db")]), true),
        ("replaced", |it| _ = it.own(&[main("db")]), |it| _ = it.own(&[former("db"), main("next")]), true),
        ("ready for a swap", swappable, swappable, false),
        ("shared before a swap", swappable, |it| _ = it.own(&[main("db")]).newer(&[main("db")]), true),
    ];
    for (name, before, after, is_stale) in cases {
        let live = Case::new(*after).live;
        let change =
            Case::new(*before).with_plan(|plan| plan.find_change(&plan.apps[0], &live.resources, &live.deleted));
        assert_eq!(change.is_some(), *is_stale, "{name}: {change:?}");
    }
}

#[test]
fn apps_that_share_databases_switch_together() {
    let case = Case::new(|it| {
        it.save("2", "alone", &[main("own")]);
        it.save("3", "blog", &[main("posts")]);
        it.save("4", "reports", &[main("db"), main("posts")]);
    });
    let names = case.with_plan(|plan| {
        let groups = plan.groups().into_iter();
        groups.map(|group| group.iter().map(|it| &*it.saved.app.name).collect::<Vec<_>>().join(" ")).collect::<Vec<_>>()
    });
    assert_eq!(names, ["alone", "shop blog reports"]);
}

#[test]
fn the_plan_names_everything_that_it_replaces_or_spares() {
    let case = Case::new(|it| {
        let birds = ResourceAttachment { name: "BIRDS".to_owned(), is_main: false, ..main("birds") };
        it.add("1", "store", "web", &[main("db"), birds.clone()]).newer(&[main("birds")]);
        it.saved[0].attachments.push(birds);
        it.saved[0].volumes.push(SavedVolume {
            job_type: "web".into(),
            number: 1,
            path: "/data".into(),
            ..SavedVolume::default()
        });
    });

    let planned = case.with_plan(|plan| plan.describe(&case.live)).apps.remove(0);
    assert_eq!((planned.fate, planned.databases), (RestoreAction::Replaced, 1));
    assert_eq!(
        planned.details,
        [
            "The app is now called store, and keeps that name.",
            "The postgres database is replaced by a new one, with another URL. The resource db keeps its data, and stays attached as OLD_DB.",
            "The postgres database BIRDS STAYS as it is, because apps outside this restore use it: newer.",
            "The volume at /data of web.1 is replaced. Its present files stay in a detached volume.",
        ]
    );
}

#[test]
fn the_plan_warns_if_it_replaces_a_renamed_app_while_another_one_has_the_saved_name() {
    let case = Case::new(|it| _ = it.add("1", "old", "web", &[]).namesake("web"));

    let planned = case.with_plan(|plan| plan.describe(&case.live)).apps.remove(0);

    assert_eq!(
        planned.details[..2],
        ["The app is now called old, and keeps that name.", "It is NOT the app that is now called shop."]
    );
}

#[test]
fn the_plan_names_the_volumes_of_an_app_that_is_new_here() {
    let case = Case::new(|it| {
        let volume = SavedVolume { job_type: "web".into(), number: 1, path: "/data".into(), ..SavedVolume::default() };
        it.saved[0].volumes.push(volume);
    });

    let planned = case.with_plan(|plan| plan.describe(&case.live)).apps.remove(0);
    assert_eq!(planned.fate, RestoreAction::Created);
    assert_eq!(planned.details.last().unwrap(), "The volume at /data of web.1 is loaded from the backup.");
}

#[test]
fn an_app_that_has_moved_to_another_team_does_not_bring_its_former_project_along() {
    for (team, joins) in [("web", true), ("other", false)] {
        let mut case = Case::new(|it| it.saved[0].project = Some(Membership::default()));
        case.add("1", "shop", team, &[]);
        assert_eq!(case.with_plan(|plan| plan.apps[0].project().is_some()), joins, "{team}");
    }
}

#[test]
fn a_rotation_during_the_restore_is_noticed() {
    let case = Case::new(|it| _ = it.own(&[main("db")]).newer(&[main("other")]));
    for (position, expected) in [(0, Some("db")), (1, None)] {
        let mut resources = case.live.resources.clone();
        resources[position].env.insert("PGPASSWORD".to_owned(), "new".to_owned());
        assert_eq!(case.with_plan(|plan| plan.find_rotated(&["1"], &resources)), expected);
    }
}
