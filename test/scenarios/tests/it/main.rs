//! Tests of whole clusters, one file per kind of event.
//!
//! Bootstrapping a cluster is slow, so long scenarios run several stories to share one cluster. A story is a plain
//! function named like a test, sometimes in another file. It may depend on the stories before it, and runs only through
//! the `#[test]` that calls it.

mod apis_follow_their_rules;
mod apps_are_isolated;
mod apps_are_kept_out;
mod backups_are_restored;
mod bad_input_is_refused;
mod builds_use_a_proxy;
mod careless_apps_harm_only_themselves;
mod certificates_come_by_themselves;
mod clusters_are_updated;
mod clusters_recover;
mod clusters_run_apps;
mod components_come_and_go;
mod crashing_releases_are_replaced;
mod daemons_are_replaced;
mod daemons_die;
mod daemons_freeze_and_clocks_jump;
mod databases;
mod databases_are_restored;
mod databases_hand_over;
mod disks_fill_up;
mod disks_stall;
mod dockerfiles_are_built;
mod documented_commands_work;
mod everyday_commands_lose_nothing;
mod everyday_commands_work;
mod everyday_repositories_deploy;
mod files_are_on_two_hosts;
mod files_move_to_buckets;
mod firewalls_allow_deployments;
mod formations_run;
mod go_flynn_users_move_in;
mod hosts_admit_only_members;
mod hosts_are_cut_off;
mod hosts_come_and_go;
mod hosts_join_and_leave;
mod hosts_keep_their_identity;
mod images_are_pushed;
mod jobs_have_their_own_users;
mod keys_are_rotated;
mod newcomers_use_the_dashboard;
mod one_host_runs_jobs;
mod operators_make_mistakes;
mod platforms_deploy_themselves;
mod platforms_survive;
mod power_fails;
mod problems_are_reported;
mod push_output_is_accurate;
mod released_clusters_are_updated;
mod released_state_opens;
mod releases_do_not_come_up;
mod schedules_fire_once;
mod secrets_are_rotated;
mod servers_are_checked;
mod servers_are_installed;
mod streams_survive_restarts;
mod survivors_recover;
mod teams_share_a_cluster;
mod the_production_guide_works;
mod three_hosts_are_one_cluster;
mod users_push_code;
mod users_run_the_client;
mod writes_are_interrupted;
