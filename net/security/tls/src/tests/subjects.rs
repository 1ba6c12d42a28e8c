//! Tests of subjects. The expected strings are what Java's `X500Principal.getName` prints.

use super::*;

#[test]
fn subjects_are_printed_as_java_prints_them() {
    let pki = Pki::new();
    for (subject, expected) in [
        (
            "/C=DE/ST=Hesse/L=Kassel/O=Example/OU=Billing/CN=app",
            "CN=app,OU=Billing,O=Example,L=Kassel,ST=Hesse,C=DE",
        ),
        ("/DC=com/DC=example/UID=7/street=Main St", "STREET=Main St,UID=7,DC=example,DC=com"),
        ("/O=Example, Inc./CN=Jürgen 日本", r"CN=Jürgen 日本,O=Example\, Inc."),
        ("/CN=admin,O=Example", r"CN=admin\,O\=Example"),
        (r#"/CN=  #a\+"b";<c>\\ "#, r#"CN=\ \ \#a\+\"b\"\;\<c\>\\\ "#),
        ("/CN=a+OU=b", "CN=a+OU=b"),
        (
            "/CN=a/emailAddress=a@b.c/serialNumber=42",
            "2.5.4.5=#13023432,1.2.840.113549.1.9.1=#16056140622e63,CN=a",
        ),
    ] {
        pki.root("root", subject, 1);
        assert_eq!(subject_of(&pki.read("root.pem").certificates().unwrap()[0].der).unwrap(), expected);
    }
}

#[test]
fn an_empty_or_undecodable_subject_cannot_pass_as_another() {
    let pki = Pki::new();
    pki.root("empty", "/", 1);
    refused(subject_of(&pki.read("empty.pem").certificates().unwrap()[0].der), "empty subject");

    pki.root("odd", "/CN=admin?", 1);
    let der = pki.read("odd.pem").certificates().unwrap().remove(0).der.to_vec();
    let at = der.windows(6).rposition(|bytes| bytes == b"admin?").unwrap() + 5;
    for (byte, expected) in [(0, r"CN=admin\00"), (0xff, "CN=#0c0661646d696eff")] {
        let mut der = der.clone();
        der[at] = byte;
        assert_eq!(subject_of(&der.into()).unwrap(), expected);
    }
}

#[test]
fn the_spellings_of_openssl_and_keytool_lead_to_the_subject() {
    let pki = Pki::new();
    for (subject, keytool) in [
        ("/C=DE/O=Example, Inc./CN=Zoë", r#"Owner: CN=Zoë, O="Example, Inc.", C=DE"#),
        ("/CN=a/emailAddress=a@example.com", "EMAILADDRESS=a@example.com, CN=a"),
        (
            "/DC=x/serialNumber=7/postalCode=1/GN=Jo/CN=b+UID=c",
            "CN=b + UID=c, GIVENNAME=Jo, OID.2.5.4.17=1, SERIALNUMBER=7, DC=x",
        ),
    ] {
        pki.root("a", subject, 1);
        let expected = crate::CertificateInfo::from_pem(&pki.read("a.pem")).unwrap().subject;
        let printed = pki.shell(
            "for option in '' '-nameopt '{oneline,RFC2253,compat,sep_comma_plus_space\\,use_quote\\,esc_2253\\,utf8}; do
               openssl x509 -in a.pem -noout -subject $option
             done",
        );
        let bare = printed.lines().map(|line| line.trim_start_matches("subject="));
        for text in printed.lines().chain(bare).chain([keytool, &expected]) {
            assert!(crate::subjects_spelled(text).contains(&expected), "{text} is not {expected}");
        }
    }
    assert_eq!(
        ["CN=a,O=b", "app", "a=b", "spiffe://a/b"].map(|text| crate::subjects_spelled(text).len()),
        [1, 0, 0, 0]
    );
}
