//! Types commands that copy, switch and delete data in a random order, between drains and power cuts. After each step, the
//! apps must see exactly the rows and files that a model expects. `script/test-everyday --data` sets the number of steps.

mod model;
mod world;

mod slow {
    use flynn_harness::ClusterOptions;
    use flynn_scenarios::{User, seeded_rng};
    use rand::seq::{IndexedRandom as _, SliceRandom as _};

    use super::model::{ENGINES, Step, round};
    use super::world::World;
    use crate::backups::store::Store;
    use crate::databases::cluster;
    use crate::everyday_commands_lose_nothing::STEPS_VAR;

    /// About one round.
    const DEFAULT_STEPS: usize = 14;

    #[test]
    #[expect(clippy::print_stderr, reason = "shown when the test fails")]
    fn apps_see_their_own_data_after_any_order_of_restores_moves_and_faults() {
        let steps = std::env::var(STEPS_VAR).map_or(DEFAULT_STEPS, |text| text.parse().unwrap());
        let mut random = seeded_rng("backups::sequences");
        let options = ClusterOptions { hosts: 3, disk_bytes: Some(8 << 30), ..ClusterOptions::default() };
        let platform = cluster(options, &["postgres-17", "mariadb"], None);
        let (user, store) = (User::at(&platform).unwrap(), Store::start());
        let mut world = World::create(&platform, &user, &store);

        // A step that is not possible yet waits, so that rare steps are not starved by those that are always possible.
        let mut waiting: Vec<Step> = Vec::new();
        for number in 1..=steps {
            while !waiting.iter().any(|step| world.model.allows(*step)) {
                let mut next = round(*ENGINES.choose(&mut random).unwrap());
                next.retain(|step| !waiting.contains(step));
                next.shuffle(&mut random);
                waiting.extend(next);
            }
            let position = waiting.iter().position(|step| world.model.allows(*step)).unwrap();
            let step = waiting.remove(position);
            if step == Step::Delete {
                // Something happens to the cluster before the app comes back.
                waiting.insert(0, *[Step::BackUp, Step::Drain, Step::PowerCut].choose(&mut random).unwrap());
            }

            eprintln!("step {number}: {step:?}");
            world.take(step, number, &mut random);
            world.write_and_check(number);
        }
        platform.cluster.down().unwrap();
    }
}
