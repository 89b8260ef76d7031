use flynn_bucket::{AddressingStyle, Azure, Credentials, Gcs, Location, S3};
use flynn_types::secret::Secret;
use object_store::aws::AmazonS3ConfigKey;

use super::*;

type Read = (String, BTreeMap<String, Kind>);

/// Returns the name of the default backend, and all backends.
fn read(vars: &[(&str, &str)]) -> Result<Read, String> {
    let vars = vars.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let read = Settings::from_vars(vars).map_err(|err| err.to_string())?;
    let backends = read.backends.into_iter().map(|(name, definition)| {
        // The parameters that the database stores must parse to the same definition.
        assert_eq!(Definition::read(&name, definition.parameters.clone()), Ok(definition.clone()));
        (name, definition.kind)
    });
    Ok((read.default, backends.collect()))
}

/// One backend, the default.
fn one(name: &str, location: Location) -> Read {
    // Only the backend `m` is of the type minio.
    let provider = Provider { location, create_missing: name == "m" };
    (name.to_owned(), [(name.to_owned(), Kind::Bucket(provider))].into())
}

#[test]
fn both_forms_name_backends() {
    let local = |path: &str| Kind::Local { path: path.into() };
    for (vars, default, backends) in [
        (&[][..], "postgres", vec![]),
        (&[("BACKEND", "postgres")], "postgres", vec![]),
        (&[("BACKEND", "")], "postgres", vec![]),
        (&[("BACKEND", "local")], "local", vec![("local", local("/data"))]),
        (&[("BACKEND", "local"), ("LOCAL_PATH", "/x")], "local", vec![("local", local("/x"))]),
        (&[("BACKEND", "local"), ("DEFAULT_BACKEND", "postgres")], "postgres", vec![("local", local("/data"))]),
        (&[("BACKEND_DISK1", "backend=local path=/a")], "postgres", vec![("disk1", local("/a"))]),
        (
            &[
                ("BACKEND_DISK1", "backend=local path=/a"),
                ("BACKEND_DISK1_PATH", "/with space"),
                ("DEFAULT_BACKEND", "disk1"),
            ],
            "disk1",
            vec![("disk1", local("/with space"))],
        ),
        (
            &[("BACKEND", "local"), ("LOCAL_PATH", "/b"), ("BACKEND_LOCAL", "backend=local path=/a")],
            "local",
            vec![("local", local("/a"))],
        ),
        // Parameters of an undefined backend.
        (&[("BACKEND_UNKNOWN_KEY", "x")], "postgres", vec![]),
    ] {
        let backends = backends.into_iter().map(|(name, kind)| (name.to_owned(), kind)).collect();
        assert_eq!(read(vars), Ok((default.to_owned(), backends)), "{vars:?}");
    }
}

#[test]
fn both_forms_name_buckets_of_s3() {
    let static_keys = |token: Option<&str>| Credentials::Static {
        id: "i".to_owned(),
        secret: Secret::from("s"),
        token: token.map(Secret::from),
    };
    let s3 = |region: &str, endpoint: Option<&str>, keys| S3 {
        bucket: "b".to_owned(),
        region: region.to_owned(),
        endpoint: endpoint.map(|url| url.parse().unwrap()),
        addressing_style: AddressingStyle::Path,
        keys,
    };
    let guide = [
        ("BACKEND", "s3"),
        ("S3_BUCKET", "b"),
        ("S3_REGION", "r"),
        ("AWS_ACCESS_KEY_ID", "i"),
        ("AWS_SECRET_ACCESS_KEY", "s"),
    ];
    let go = "backend=s3 region=r bucket=b access_key_id=i secret_access_key=s";
    let role = vec![(AmazonS3ConfigKey::RoleArn, "arn".to_owned())];
    for (vars, name, expected) in [
        (guide.to_vec(), "s3", s3("r", None, static_keys(None))),
        ([&guide[..], &[("AWS_SESSION_TOKEN", "t")]].concat(), "s3", s3("r", None, static_keys(Some("t")))),
        (
            [&guide[..], &[("S3_ENDPOINT", "http://h:1")]].concat(),
            "s3",
            s3("r", Some("http://h:1/"), static_keys(None)),
        ),
        ([&guide[..], &[("BACKEND_S3", "region=other")]].concat(), "s3", s3("other", None, static_keys(None))),
        (vec![("BACKEND_MAIN", go), ("DEFAULT_BACKEND", "main")], "main", s3("r", None, static_keys(None))),
        (
            vec![
                ("BACKEND_M", "backend=minio endpoint=h:1 insecure=true bucket=b access_key_id=i"),
                ("BACKEND_M_SECRET_ACCESS_KEY", "s"),
                ("DEFAULT_BACKEND", "m"),
            ],
            "m",
            s3("us-east-1", Some("http://h:1/"), static_keys(None)),
        ),
        (
            vec![("BACKEND_A", "backend=s3 region=r bucket=b ec2_role=true"), ("DEFAULT_BACKEND", "a")],
            "a",
            s3("r", None, Credentials::Role(vec![])),
        ),
        ([&guide[..3], &[("AWS_ROLE_ARN", "arn")]].concat(), "s3", s3("r", None, Credentials::Role(role))),
        ([&guide[..3], &[("S3_EC2_ROLE", "true")]].concat(), "s3", s3("r", None, Credentials::Role(vec![]))),
        (
            [&guide[..], &[("S3_ENDPOINT", "https://h"), ("S3_ADDRESSING_STYLE", "virtual")]].concat(),
            "s3",
            S3 { addressing_style: AddressingStyle::Virtual, ..s3("r", Some("https://h/"), static_keys(None)) },
        ),
    ] {
        assert_eq!(read(&vars), Ok(one(name, Location::S3(expected))), "{vars:?}");
    }
    assert!(!format!("{:?}", read(&guide)).contains("\"s\""), "secrets are not shown");
}

#[test]
fn both_forms_name_buckets_of_gcs_and_azure() {
    let key = r#"{"type": "service_account"}"#;
    let gcs = |endpoint: Option<&str>| {
        let endpoint = endpoint.map(|url| url.parse().unwrap());
        Location::Gcs(Gcs { bucket: "b".to_owned(), key: Some(Secret::from(key)), endpoint })
    };
    let attached = Location::Gcs(Gcs { bucket: "b".to_owned(), key: None, endpoint: None });
    let azure = Location::Azure(Azure {
        container: "b".to_owned(),
        account: "a".to_owned(),
        key: Secret::from("k=="),
        endpoint: None,
    });
    let guide =
        [("BACKEND", "azure"), ("AZURE_CONTAINER", "b"), ("AZURE_STORAGE_ACCOUNT", "a"), ("AZURE_STORAGE_KEY", "k==")];
    for (vars, name, expected) in [
        (vec![("BACKEND", "gcs"), ("GCS_BUCKET", "b"), ("GCS_CREDENTIALS", key)], "gcs", gcs(None)),
        (vec![("BACKEND", "gcs"), ("GCS_BUCKET", "b"), ("GCS_ATTACHED_SERVICE_ACCOUNT", "true")], "gcs", attached),
        (
            vec![
                ("BACKEND_GCSMAIN", "backend=gcs bucket=b"),
                ("BACKEND_GCSMAIN_KEY", key),
                ("BACKEND_GCSMAIN_ENDPOINT", "http://h"),
                ("DEFAULT_BACKEND", "gcsmain"),
            ],
            "gcsmain",
            gcs(Some("http://h/")),
        ),
        (guide.to_vec(), "azure", azure.clone()),
        (
            vec![
                ("BACKEND_AZUREMAIN", "backend=azure account_name=a account_key=k== container=b"),
                ("DEFAULT_BACKEND", "azuremain"),
            ],
            "azuremain",
            azure,
        ),
    ] {
        assert_eq!(read(&vars), Ok(one(name, expected)), "{vars:?}");
    }
}

#[test]
fn invalid_settings_are_reported() {
    for (vars, message) in [
        (&[("BACKEND_A", "backend")][..], "BACKEND_A: \"backend\" is not key=value"),
        (&[("BACKEND_A", "path=/x")], "blobstore: the backend a has no type: it needs backend=<type>"),
        (
            &[("BACKEND_A", "backend=tape")],
            "blobstore: unknown backend \"tape\" for a: there are postgres, volumes, local, s3, gcs, azure and minio",
        ),
        (&[("BACKEND", "s3")], "blobstore: the backend s3 needs bucket"),
        (&[("BACKEND", "s3"), ("S3_BUCKET", "b")], "blobstore: the backend s3 needs region"),
        (
            &[("BACKEND_A", "backend=s3 bucket=b region=r")],
            "blobstore: the backend a needs access_key_id and secret_access_key, or ec2_role=true",
        ),
        (
            &[("BACKEND_A", "backend=s3 bucket=b region=r access_key_id=i")],
            "blobstore: the backend a needs secret_access_key",
        ),
        (
            &[("BACKEND", "gcs"), ("GCS_BUCKET", "b")],
            "blobstore: the backend gcs needs key, or attached_service_account=true",
        ),
        (&[("BACKEND", "azure"), ("AZURE_CONTAINER", "b")], "blobstore: the backend azure needs account_name"),
        (&[("BACKEND_A", "backend=minio bucket=b")], "blobstore: the backend a needs endpoint"),
        (
            &[("BACKEND_A", "backend=s3 bucket=b endpoint=ftp://x")],
            "blobstore: the endpoint \"ftp://x\" of the backend a is not a valid HTTP address",
        ),
        (
            &[("BACKEND_A", "backend=s3 bucket=b endpoint=127.0.0.1 addressing_style=virtual")],
            "blobstore: \"virtual\" is not a valid addressing_style for the backend a: use path, or virtual with a host's name",
        ),
        (&[("BACKEND_POSTGRES", "backend=local")], "blobstore: postgres is reserved for the built-in backend"),
        (
            &[("BACKEND", "local"), ("LOCAL_PATH", "x")],
            "blobstore: the path \"x\" of the backend local does not begin with /",
        ),
        (&[("DEFAULT_BACKEND", "x")], "error: unknown default backend \"x\""),
    ] {
        assert_eq!(read(vars).unwrap_err(), message, "{vars:?}");
    }
}
