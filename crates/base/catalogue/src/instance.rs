//! A database instance is a component that is made when its first resource needs it. Updates treat it like any other.

use flynn_types::engine::{Engine, InstanceName};

use crate::{Component, Grant, Right};

impl Component {
    pub fn of_instance(name: InstanceName) -> Self {
        let Engine { process, image, port, instance_variable, admin_variable, .. } = name.engine;
        let text = format!(
            r#"
            name = "{name}"
            image = "{image}"
            consequence_of_loss = "the databases in it stop working"
            strategy = "sirenia"
            deploy_timeout = 300

            [env]
            SIRENIA_PROCESS = "{process}"
            {instance_variable} = "{name}"
            {admin_variable} = {{ from = "random-token" }}

            [processes.{process}]
            args = ["/bin/flynn-system", "{process}"]
            ports = [{{ port = {port}, proto = "tcp" }}]
            volumes = [{{ path = "/data" }}]
            service = "{name}"
            replicas = 3
            "#
        );
        toml::from_str(&text).expect("a test parses the component of each engine")
    }
}

impl Grant {
    /// A peer can change the services of its instance and nothing else, because it runs the queries of apps.
    pub fn of_instance(name: InstanceName) -> Self {
        let rights: &[Right] = if name.dedicated.is_some() { &[] } else { &[Right::UseHostMemory] };
        Self { service: None, instance: Some(name), rights }
    }

    /// A pooler has the password of the instance's peers, so keeping it from their service would protect nothing.
    pub fn of_pooler(name: InstanceName) -> Self {
        Self { instance: Some(name), ..Self::NONE }
    }
}

#[cfg(test)]
mod tests {
    use flynn_types::engine::{DATABASES, ENGINES};

    use super::*;
    use crate::{Catalogue, Variable};

    #[test]
    fn each_engine_has_an_image_and_its_peers_own_only_their_service() {
        let images = &Catalogue::own().component(DATABASES).unwrap().declaration.env;
        for engine in &ENGINES {
            let name = InstanceName { engine, dedicated: Some(7) };
            let (component, grant) = (Component::of_instance(name), Grant::of_instance(name));

            assert_eq!(images[&engine.image_variable()], Variable::Image { image: component.image });
            assert!(grant.owns_service(&component.name) && Catalogue::own().reserves_service(&component.name));
            assert!(!grant.owns_service("postgres") && !grant.owns_service("flynn-postgres-17"));
        }
    }
}
