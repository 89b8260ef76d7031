//! Keeps the list of all services and their owners small enough for a document in discovery.

use std::collections::{BTreeMap, BTreeSet};

/// The names of the apps that own each service.
pub type Owners = BTreeMap<String, BTreeSet<String>>;

/// Returns the size of one service in JSON.
pub fn bytes_of((service, owners): (&String, &BTreeSet<String>)) -> usize {
    service.len() + 5 + owners.iter().map(|owner| owner.len() + 3).sum::<usize>()
}

/// New releases are refused before the list is full, but earlier versions had no such check. The apps with the most services
/// then lose the protection of discovery, so that no app can take it from another.
pub fn fitting(mut services: Owners, max_bytes: usize) -> Owners {
    let mut bytes_by_owner = BTreeMap::<String, usize>::new();
    for entry in &services {
        for owner in entry.1 {
            *bytes_by_owner.entry(owner.clone()).or_default() += bytes_of(entry);
        }
    }

    let mut ranked = Vec::new();
    for entry @ (service, owners) in &services {
        let smallest_owner = owners.iter().map(|owner| bytes_by_owner[owner]).min();
        ranked.push((smallest_owner, service.clone(), bytes_of(entry)));
    }
    ranked.sort();

    let mut total = 0;
    for (_, service, bytes) in ranked {
        total += bytes;
        if total > max_bytes {
            services.remove(&service);
        }
    }
    services
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_app_with_too_many_services_loses_only_its_own() {
        let mut services: Owners =
            (0..100).map(|number| (format!("a{number}"), ["greedy".to_owned()].into())).collect();
        services.insert("shop-web".to_owned(), ["shop".to_owned()].into());

        let published = fitting(services, 500);

        assert!(published.contains_key("shop-web") && published.len() < 100);
        assert!(serde_json::json!(published).to_string().len() <= 502);
    }
}
