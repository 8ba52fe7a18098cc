//! JSON Web Tokens under the operator's key, with etcd's options and claims. Only the configured method verifies a token, whatever its
//! header says.

use std::collections::BTreeMap;

use anyhow::{Context as _, anyhow, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use quorate_node::folder;
use quorate_timing::duration;
use ring::hmac;
use ring::signature::{self as algorithms, UnparsedPublicKey, VerificationAlgorithm};
use rustls::SignatureScheme as Scheme;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, SubjectPublicKeyInfoDer};
use rustls::sign::{Signer, SigningKey};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use x509_parser::prelude::{FromDer as _, SubjectPublicKeyInfo};
use x509_parser::signature_value::EcdsaSigValue;

/// etcd's default.
const TTL: &str = "5m";
const KEY_BYTES_MAX: u64 = 1 << 20;

pub(super) struct Jwt {
    method: String,
    ttl_s: u64,
    keys: Keys,
}

enum Keys {
    Shared(Box<hmac::Key>),
    /// Without the private key, another service issues the tokens.
    Pair(UnparsedPublicKey<Vec<u8>>, Option<Box<dyn Signer>>),
}

#[derive(Serialize, Deserialize)]
pub(super) struct Claims {
    pub username: String,
    pub revision: u64,
    pub exp: u64,
    #[serde(default, skip_serializing)]
    pub nbf: Option<u64>,
}

impl Jwt {
    /// Reads options like `sign-method=RS256,pub-key=FILE,priv-key=FILE,ttl=5m`.
    pub fn new(options: &str) -> anyhow::Result<Self> {
        let pairs = options.split_terminator(',').map(|pair| pair.trim().split_once('=').unwrap_or((pair, "")));
        let mut options: BTreeMap<_, _> = pairs.collect();
        let method = options.remove("sign-method").context("add `sign-method`, such as RS256")?;
        let ttl = duration::some_seconds(options.remove("ttl").unwrap_or(TTL)).map_err(anyhow::Error::msg)?;
        let [public, private] = ["pub-key", "priv-key"].map(|name| options.remove(name).map(read).transpose());
        if let Some(unknown) = options.keys().next() {
            bail!("there is no option `{unknown}`, only `sign-method`, `pub-key`, `priv-key` and `ttl`");
        }
        let keys = Keys::new(method, public?.as_deref(), private?.as_deref())?;
        let jwt = Self { method: method.to_owned(), ttl_s: ttl.as_secs().max(1), keys };
        let is_pair = jwt.issue("", 0, 0).is_none_or(|token| jwt.verify(&token).is_some());
        ensure!(is_pair, "`pub-key` does not belong to `priv-key`");
        Ok(jwt)
    }

    /// `None` without a private key.
    pub fn issue(&self, user: &str, revision: u64, now_s: u64) -> Option<String> {
        let claims = Claims { username: user.to_owned(), revision, exp: now_s.saturating_add(self.ttl_s), nbf: None };
        let parts = [json!({ "alg": self.method, "typ": "JWT" }), json!(claims)];
        let signed = parts.map(|part| BASE64.encode(part.to_string())).join(".");
        let signature = match &self.keys {
            Keys::Shared(key) => hmac::sign(key, signed.as_bytes()).as_ref().to_vec(),
            Keys::Pair(_, signer) => sign(signer.as_deref()?, signed.as_bytes())?,
        };
        Some(format!("{signed}.{}", BASE64.encode(signature)))
    }

    /// The claims of a genuine token, which may have expired.
    pub fn verify(&self, token: &str) -> Option<Claims> {
        let (signed, signature) = token.rsplit_once('.')?;
        let signature = BASE64.decode(signature).ok()?;
        match &self.keys {
            Keys::Shared(key) => hmac::verify(key, signed.as_bytes(), &signature).ok()?,
            Keys::Pair(public, _) => public.verify(signed.as_bytes(), &signature).ok()?,
        }
        let (header, claims) = signed.split_once('.')?;
        let header: Value = serde_json::from_slice(&BASE64.decode(header).ok()?).ok()?;
        serde_json::from_slice(&BASE64.decode(claims).ok()?).ok().filter(|_| header["alg"] == self.method)
    }
}

impl Keys {
    fn new(method: &str, public: Option<&[u8]>, private: Option<&[u8]>) -> anyhow::Result<Self> {
        let shared = |algorithm| {
            let secret = private.filter(|secret| !secret.is_empty()).context("add `priv-key`, a file with a secret")?;
            anyhow::Ok(Self::Shared(Box::new(hmac::Key::new(algorithm, secret))))
        };
        let pair =
            |scheme, algorithm: &'static dyn VerificationAlgorithm| Self::pair(scheme, algorithm, public, private);
        match method {
            "HS256" => shared(hmac::HMAC_SHA256),
            "HS384" => shared(hmac::HMAC_SHA384),
            "HS512" => shared(hmac::HMAC_SHA512),
            "RS256" => pair(Scheme::RSA_PKCS1_SHA256, &algorithms::RSA_PKCS1_2048_8192_SHA256),
            "RS384" => pair(Scheme::RSA_PKCS1_SHA384, &algorithms::RSA_PKCS1_2048_8192_SHA384),
            "RS512" => pair(Scheme::RSA_PKCS1_SHA512, &algorithms::RSA_PKCS1_2048_8192_SHA512),
            "PS256" => pair(Scheme::RSA_PSS_SHA256, &algorithms::RSA_PSS_2048_8192_SHA256),
            "PS384" => pair(Scheme::RSA_PSS_SHA384, &algorithms::RSA_PSS_2048_8192_SHA384),
            "PS512" => pair(Scheme::RSA_PSS_SHA512, &algorithms::RSA_PSS_2048_8192_SHA512),
            "ES256" => pair(Scheme::ECDSA_NISTP256_SHA256, &algorithms::ECDSA_P256_SHA256_FIXED),
            "ES384" => pair(Scheme::ECDSA_NISTP384_SHA384, &algorithms::ECDSA_P384_SHA384_FIXED),
            "EdDSA" => pair(Scheme::ED25519, &algorithms::ED25519),
            _ => bail!("`sign-method` is HS, RS or PS with 256, 384 or 512, or ES256, ES384 or EdDSA; not `{method}`"),
        }
    }

    fn pair(
        scheme: Scheme,
        algorithm: &'static dyn VerificationAlgorithm,
        public: Option<&[u8]>,
        private: Option<&[u8]>,
    ) -> anyhow::Result<Self> {
        let private = private.map(|pem| {
            let der = PrivateKeyDer::from_pem_slice(pem).ok();
            let key = der.and_then(|der| rustls::crypto::ring::sign::any_supported_type(&der).ok());
            key.context("`priv-key` has no unencrypted key in PEM: RSA of 2048 to 4096 bits, P-256, P-384 or Ed25519")
        });
        let private = private.transpose()?;
        let public = match public {
            Some(pem) => public_key(pem),
            None => private.as_deref().and_then(SigningKey::public_key).and_then(|der| key_bits(&der)),
        };
        let public = public.context("`pub-key` must name a PEM file with a PUBLIC KEY or a CERTIFICATE")?;
        let signer = private.map(|key| key.choose_scheme(&[scheme]).context("`priv-key` does not fit `sign-method`"));
        Ok(Self::Pair(UnparsedPublicKey::new(algorithm, public), signer.transpose()?))
    }
}

fn sign(signer: &dyn Signer, message: &[u8]) -> Option<Vec<u8>> {
    let signature = signer.sign(message).ok()?;
    let width = match signer.scheme() {
        Scheme::ECDSA_NISTP256_SHA256 => 32,
        Scheme::ECDSA_NISTP384_SHA384 => 48,
        _ => return Some(signature),
    };
    // TLS writes the two numbers of ECDSA in DER, and JWT writes each with a fixed width.
    let (_, EcdsaSigValue { r, s }) = EcdsaSigValue::from_der(&signature).ok()?;
    let fixed = |number: &[u8]| [&vec![0; width][..], number].concat().split_off(number.len());
    Some([fixed(r.as_ref()), fixed(s.as_ref())].concat())
}

fn public_key(pem: &[u8]) -> Option<Vec<u8>> {
    match CertificateDer::from_pem_slice(pem) {
        Ok(der) => key_bits(x509_parser::parse_x509_certificate(&der).ok()?.1.public_key().raw),
        Err(_) => key_bits(&SubjectPublicKeyInfoDer::from_pem_slice(pem).ok()?),
    }
}

fn key_bits(der: &[u8]) -> Option<Vec<u8>> {
    Some(SubjectPublicKeyInfo::from_der(der).ok()?.1.subject_public_key.data.to_vec())
}

fn read(path: &str) -> anyhow::Result<Vec<u8>> {
    let file = folder::expand_home(path.as_ref()).map_err(|why| anyhow!(why))?;
    ensure!(file.metadata().is_ok_and(|it| it.is_file() && it.len() <= KEY_BYTES_MAX), "{path} is no file with a key");
    std::fs::File::open(file)
        .and_then(|file| quorate_text_file::read_bytes(file, KEY_BYTES_MAX as usize))
        .with_context(|| format!("cannot read {path}"))
}
