use base64::Engine as _;

use super::*;
use crate::backend::settings::{Kind, Settings};

/// Returns the only backend that these environment variables define.
fn bucket(vars: &[(&str, &str)]) -> Bucket {
    let vars = vars.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let settings = Settings::from_vars(vars).unwrap();
    match &settings.backends.values().next().unwrap().kind {
        Kind::Bucket(provider) => provider.connect(retry()).unwrap(),
        kind @ (Kind::Local { .. } | Kind::Volumes(_)) => panic!("{kind:?}"),
    }
}

#[tokio::test]
async fn addresses_are_those_of_the_store_or_of_the_endpoint() {
    let key = test_key();
    let s3 = &[("BACKEND", "s3"), ("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")][..];
    let gcs = &[("BACKEND", "gcs"), ("GCS_BUCKET", "blobs"), ("GCS_CREDENTIALS", &*key)][..];
    let azure = &[("BACKEND", "azure"), ("AZURE_STORAGE_ACCOUNT", "acme"), ("AZURE_STORAGE_KEY", "c2VjcmV0")][..];
    let (amazon, google) = ("X-Amz-Expires=600", "X-Goog-Expires=600");
    for (base, more, prefix, expected) in [
        (s3, &[("S3_BUCKET", "blobs"), ("S3_REGION", "us-east-1")][..], "https://blobs.s3.amazonaws.com/", amazon),
        (s3, &[("S3_BUCKET", "blobs"), ("S3_REGION", "x-1")], "https://blobs.s3.x-1.amazonaws.com/", amazon),
        (s3, &[("S3_BUCKET", "my.blobs"), ("S3_REGION", "x-1")], "https://s3.x-1.amazonaws.com/my.blobs/", amazon),
        (
            s3,
            &[("S3_BUCKET", "blobs"), ("S3_REGION", "eusc-de-east-1")],
            "https://blobs.s3.eusc-de-east-1.amazonaws.eu/",
            amazon,
        ),
        (s3, &[("S3_BUCKET", "blobs"), ("S3_ENDPOINT", "http://[::1]:9/")], "http://[::1]:9/blobs/", amazon),
        (
            s3,
            &[("S3_BUCKET", "blobs"), ("S3_ENDPOINT", "https://oss.example:9"), ("S3_ADDRESSING_STYLE", "virtual")],
            "https://blobs.oss.example:9/",
            amazon,
        ),
        (gcs, &[], "https://storage.googleapis.com/blobs/", google),
        (gcs, &[("GCS_ENDPOINT", "http://[::1]:9")], "http://[::1]:9/blobs/", google),
        (azure, &[("AZURE_CONTAINER", "blobs")], "https://acme.blob.core.windows.net/blobs/", "sp=r&"),
    ] {
        let object = Uuid::new_v4();
        let address = bucket(&[base, more].concat()).signed_url(object).await.unwrap().unwrap();
        assert!(address.as_str().starts_with(&format!("{prefix}{object}?")), "{address}");
        let query = address.query().unwrap();
        assert!(query.contains(expected) && !query.contains("secret") && !query.contains("c2VjcmV0"), "{query}");
    }
}

#[test]
fn store_errors_are_one_line() {
    let failed = |text: &str| object_store::Error::Generic { store: "S3", source: text.to_owned().into() };
    for (text, expected) in [
        (
            "404: <?xml?>\n<Error>\n <Code>NoSuchBucket</Code>\n <Message><![CDATA[It is\nnot there]]></Message></Error>",
            "NoSuchBucket: It is not there",
        ),
        ("Connection refused (os error 111)", "Connection refused (os error 111)"),
        ("<Code>x", "<Code>x"),
    ] {
        assert_eq!(reason(&failed(text)), expected);
    }
}

/// The key file of a service account that does not exist.
fn test_key() -> String {
    use aws_lc_rs::encoding::{AsDer as _, Pkcs8V1Der};
    let key = aws_lc_rs::rsa::KeyPair::generate(aws_lc_rs::rsa::KeySize::Rsa2048).unwrap();
    let der: Pkcs8V1Der<'_> = key.as_der().unwrap();
    let text = base64::prelude::BASE64_STANDARD.encode(der.as_ref());
    let pem = format!("-----BEGIN PRIVATE KEY-----\n{text}\n-----END PRIVATE KEY-----\n");
    serde_json::json!({"private_key": pem, "private_key_id": "1", "client_email": "blobs@example.com"}).to_string()
}
