//! Servers' requirements: certificates, fresh credentials, checksums and encryption headers.

use std::{fs, sync::Arc};

use quoin_base::config::{ArchiveLocation, ArchiveUrl};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use rustls::ServerConfig;

use super::server::{BEGUN, COMPLETED, EMPTY, Server, file, header, keys, refusal, response};
use crate::{Storage, storage::s3::upload::PART_BYTES};

/// A server's settings and its PEM, with the certificate that `openssl req -x509` makes.
fn self_signed(host: &str, last_year: i32) -> (Option<Arc<ServerConfig>>, String) {
    let mut fields = CertificateParams::new([host.to_owned()]).unwrap();
    fields.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    fields.not_after = rcgen::date_time_ymd(last_year, 1, 1);
    let key = KeyPair::generate().unwrap();
    let certificate = fields.self_signed(&key).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(
            vec![certificate.der().clone()],
            key.serialize_der().try_into().unwrap(),
        );
    (Some(Arc::new(config.unwrap())), certificate.pem())
}

#[test]
fn a_self_signed_certificate_counts_once_it_is_in_the_bundle_if_it_is_valid() {
    for (host, last_year, outcome) in [
        ("127.0.0.1", 4000, "Ok([])"),
        ("127.0.0.2", 4000, "valid for 127.0.0.2"),
        ("127.0.0.1", 2000, "expired"),
    ] {
        let (tls, pem) = self_signed(host, last_year);
        let server = Server::answering(tls, |_, _| response(200, EMPTY));
        let (bundle, variable) = file("AWS_CA_BUNDLE", &self_signed(host, 4000).1);
        let bucket = server.bucket_with(&[keys(), vec![variable]].concat());
        let text = bucket.folders().unwrap_err().to_string();
        assert!(
            text.contains("x509") && text.contains("AWS_CA_BUNDLE"),
            "{text}"
        );
        assert!(server.methods().is_empty());
        fs::write(&bundle, pem).unwrap();
        let text = format!("{:?}", bucket.folders());
        assert!(text.contains(outcome), "{text}");
    }
}

#[test]
fn uploads_carry_a_signed_checksum_and_the_encryption_of_the_url() {
    for (options, kind, key) in [
        ("", None, None),
        ("sse=AES256", Some("AES256"), None),
        ("sse=aws:kms", Some("aws:kms"), None),
        (
            "sse-kms-key-id=arn:key/k",
            Some("aws:kms"),
            Some("arn:key/k"),
        ),
    ] {
        let deleted = "<R><Deleted><Key>a</Key></Deleted></R>";
        let bodies = ["", BEGUN, "", "", COMPLETED, deleted];
        let mut server = Server::start(&bodies.map(|body| response(200, body)));
        let endpoint = server.location.endpoint.take().unwrap();
        let url: ArchiveUrl = format!("s3://b?endpoint={endpoint}&{options}")
            .parse()
            .unwrap();
        let ArchiveLocation::Bucket(location) = url.location() else {
            unreachable!()
        };
        server.location = location.clone();
        let bucket = server.bucket();
        for size in [0, PART_BYTES + 1] {
            let mut upload = bucket.create("a").unwrap();
            upload.write_all(&vec![0; size]).unwrap();
            upload.finish().unwrap();
        }
        bucket.delete(&["a".into()]).unwrap();

        let requests = server.requests.lock();
        assert_eq!(
            [0, 2, 3].map(|index| header(&requests[index], "content-md5").unwrap()),
            [
                "1B2M2Y8AsgTpgAmY7PhCfg==",
                "XzY+DlipXwbL6bvGYsXftg==",
                "k7iFrf4NoInN9jSQT9WfcQ=="
            ]
        );
        for (index, head) in requests.iter().enumerate() {
            let is_signed = header(head, "authorization")
                .unwrap()
                .contains("content-md5");
            assert_eq!(is_signed, ![1, 4].contains(&index), "{head}");
            let found = ["", "-aws-kms-key-id"]
                .map(|it| header(head, &format!("x-amz-server-side-encryption{it}")));
            // S3 refuses these headers on a part.
            assert_eq!(found, if index < 2 { [kind, key] } else { [None; 2] });
        }
    }
}

#[test]
fn a_part_that_meets_expired_keys_goes_on_with_the_rotated_file() {
    let text = |id| format!("[default]\naws_access_key_id={id}\naws_secret_access_key=hush");
    let (credentials, variable) = file("AWS_SHARED_CREDENTIALS_FILE", &text("old"));
    let server = Server::answering(None, move |index, head| match index {
        0 => response(200, BEGUN),
        _ if head.contains("Credential=new/") => response(200, COMPLETED),
        _ => {
            fs::write(&credentials, text("new")).unwrap();
            refusal(400, "ExpiredToken")
        }
    });
    let mut upload = server.bucket_with(&[variable]).create("a").unwrap();
    upload.write_all(&vec![0; PART_BYTES + 1]).unwrap();
    upload.finish().unwrap();
    assert_eq!(server.methods(), ["POST", "PUT", "PUT", "PUT", "POST"]);
}

#[test]
fn quoted_keys_are_named_as_the_cause() {
    let text = "[default]\naws_access_key_id = \"id\"\naws_secret_access_key = \"hush\"";
    let (_file, variable) = file("AWS_SHARED_CREDENTIALS_FILE", text);
    let bucket = Server::start(&[response(200, EMPTY)]).bucket_with(&[variable]);
    assert!(
        bucket
            .folders()
            .unwrap_err()
            .to_string()
            .contains("remove quotes")
    );
}

fn issued(number: usize) -> String {
    let body = format!(
        "<R><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>id{number}</AccessKeyId>\
         <SecretAccessKey>hush</SecretAccessKey><SessionToken>hush</SessionToken>\
         <Expiration>2200-01-01T00:00:00Z</Expiration></Credentials>\
         </AssumeRoleWithWebIdentityResult></R>"
    );
    response(200, &body)
}

#[test]
fn a_web_identity_fails_in_the_name_of_sts_and_is_renewed_when_s3_refuses_it() {
    let (tls, pem) = self_signed("127.0.0.1", 4000);
    let sts = Server::answering(tls, |index, _| match index {
        0 => refusal(403, "AccessDenied"),
        1 => refusal(400, "InvalidIdentityToken"),
        2 => response(200, "hush"),
        3 => String::new(),
        5 => refusal(400, "Throttling"),
        _ => issued(index),
    });
    let plain = Server::start(&[issued(0)]);
    let listing = response(200, EMPTY);
    let s3 = Server::start(&[listing.clone(), refusal(400, "ExpiredToken"), listing]);
    let (token, bundle) = (
        file("AWS_WEB_IDENTITY_TOKEN_FILE", "hush"),
        file("AWS_CA_BUNDLE", &pem),
    );
    let open = |sts: &Server| {
        s3.bucket_with(&[
            token.1.clone(),
            bundle.1.clone(),
            ("AWS_ROLE_ARN".into(), "role".into()),
            (
                "AWS_ENDPOINT_URL_STS".into(),
                sts.location.endpoint.clone().unwrap(),
            ),
            ("AWS_EC2_METADATA_DISABLED".into(), "true".into()),
        ])
    };
    let fails = |sts, problem| {
        let text = format!("{:?}", open(sts).folders().unwrap_err());
        assert!(text.contains(problem) && !text.contains("hush"), "{text}");
    };
    for problem in [
        "STS answered AccessDenied",
        "audience",
        "STS gave no valid",
        "STS at 127",
    ] {
        fails(&sts, problem);
    }
    fails(&plain, "only over https");
    assert!(plain.methods().is_empty());

    let bucket = open(&sts);
    bucket.folders().unwrap();
    bucket.folders().unwrap();
    for (index, id) in ["=id4/", "=id4/", "=id6/"].into_iter().enumerate() {
        assert!(s3.requests.lock()[index].contains(id));
    }
    fs::remove_file(&token.0).unwrap();
    fails(&sts, &token.1.1);
}
