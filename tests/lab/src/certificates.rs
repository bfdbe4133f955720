//! A certificate authority for one test. The repository stores no certificates, because they expire.

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    date_time_ymd,
};
use std::io;
use std::path::{Path, PathBuf};

/// The two files of a server.
#[derive(Clone, Debug)]
pub struct CertificateFiles {
    pub cert: PathBuf,
    pub key: PathBuf,
}

/// An authority that writes its files into one folder.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    dir: PathBuf,
    own: CertificateFiles,
    /// The certificates that follow each of a server.
    chain: String,
}

impl Authority {
    /// Creates an authority with a new key, and writes `NAME.crt` and `NAME.key`.
    pub fn new(dir: impl AsRef<Path>, name: &str) -> io::Result<Self> {
        let (params, key) = (authority(name), KeyPair::generate().map_err(io::Error::other)?);
        let own = write(dir.as_ref(), name, params.self_signed(&key).map_err(io::Error::other)?.pem(), &key)?;
        Ok(Authority { issuer: Issuer::new(params, key), dir: dir.as_ref().into(), own, chain: String::new() })
    }

    /// Creates an authority below this one, valid until the start of a year. Its servers' files have the whole chain.
    pub fn intermediate(&self, name: &str, until: i32) -> io::Result<Self> {
        let (mut params, key) = (authority(name), KeyPair::generate().map_err(io::Error::other)?);
        params.not_after = date_time_ymd(until, 1, 1);
        let certificate = params.signed_by(&key, &self.issuer).map_err(io::Error::other)?;
        let (own, chain) = (write(&self.dir, name, certificate.pem(), &key)?, certificate.pem() + &self.chain);
        Ok(Authority { issuer: Issuer::new(params, key), dir: self.dir.clone(), own, chain })
    }

    /// Returns the authority's own files. Clients trust its certificate.
    pub fn files(&self) -> &CertificateFiles {
        &self.own
    }

    /// Writes `NAME.crt` and `NAME.key` for a server with these names and IP addresses.
    pub fn issue(&self, name: &str, hosts: &[&str]) -> io::Result<CertificateFiles> {
        self.issue_for_years(name, hosts, 2000, 4000)
    }

    /// Like [`Authority::issue`], for a certificate that is valid from the start of one year to the start of another.
    pub fn issue_for_years(&self, name: &str, hosts: &[&str], from: i32, until: i32) -> io::Result<CertificateFiles> {
        self.issue_changed(name, hosts, |params| {
            (params.not_before, params.not_after) = (date_time_ymd(from, 1, 1), date_time_ymd(until, 1, 1));
        })
    }

    /// Like [`Authority::issue`], for a certificate that only a client may use.
    pub fn issue_for_client(&self, name: &str, hosts: &[&str]) -> io::Result<CertificateFiles> {
        self.issue_changed(name, hosts, |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth])
    }

    fn issue_changed(
        &self,
        name: &str,
        hosts: &[&str],
        change: impl FnOnce(&mut CertificateParams),
    ) -> io::Result<CertificateFiles> {
        let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(hosts).map_err(io::Error::other)?;
        params.distinguished_name.push(DnType::CommonName, name);
        change(&mut params);
        // Python 3.13 demands this extension.
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().map_err(io::Error::other)?;
        write(
            &self.dir,
            name,
            params.signed_by(&key, &self.issuer).map_err(io::Error::other)?.pem() + &self.chain,
            &key,
        )
    }
}

fn authority(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params
}

fn write(dir: &Path, name: &str, certificates: String, key: &KeyPair) -> io::Result<CertificateFiles> {
    let files = CertificateFiles { cert: dir.join(format!("{name}.crt")), key: dir.join(format!("{name}.key")) };
    std::fs::create_dir_all(dir)?;
    std::fs::write(&files.cert, certificates)?;
    std::fs::write(&files.key, key.serialize_pem())?;
    Ok(files)
}
