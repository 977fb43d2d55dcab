//! What a client sends instead of its password, by the two usual methods of MySQL.

use std::io;

use base64::Engine as _;
use num_bigint::BigUint;
use sha1::Sha1;
use sha2::{Digest as _, Sha256};

use super::packets::{MessageFields, malformed};

/// The length of a SHA-1 hash.
const HASH_BYTES: usize = 20;
/// The largest RSA key has 16,384 bits.
const KEY_BYTES_MAX: usize = 2048;

/// For `mysql_native_password`.
pub(super) fn native_proof(password: &[u8], nonce: &[u8]) -> Vec<u8> {
    let hash = Sha1::digest(password);
    xor(&hash, &Sha1::digest([nonce, &Sha1::digest(hash)].concat()))
}

/// For `caching_sha2_password`. It suffices if the user has logged in since the server started.
pub(super) fn sha2_proof(password: &[u8], nonce: &[u8]) -> Vec<u8> {
    let hash = Sha256::digest(password);
    let salted = [&Sha256::digest(hash), nonce].concat();
    xor(&hash, &Sha256::digest(salted))
}

/// For `caching_sha2_password` otherwise: encrypts it with the server's public key, which is in PEM,
/// by RSAES-OAEP with SHA-1 (RFC 8017, section 7.1.1).
pub(super) fn encrypt(password: &[u8], nonce: &[u8], key: &[u8]) -> io::Result<Vec<u8>> {
    let mut seed = [0; HASH_BYTES];
    getrandom::fill(&mut seed).map_err(|e| io::Error::other(e.to_string()))?;
    encrypt_seeded(&xor(password, nonce), key, seed)
}

fn encrypt_seeded(message: &[u8], key: &[u8], seed: [u8; HASH_BYTES]) -> io::Result<Vec<u8>> {
    let (modulus, exponent) = parse_public_key(key)?;
    let length = modulus.bits().div_ceil(8) as usize;
    let too_long = || io::Error::other("the password is too long for the server's key");
    let padding = length.checked_sub(message.len() + 2 * HASH_BYTES + 2);
    let padding = vec![0; padding.ok_or_else(too_long)?];
    let block = [&Sha1::digest(b"")[..], &padding, &[1], message].concat();
    let block = mask(&block, &seed);
    let encoded = BigUint::from_bytes_be(&[mask(&seed, &block), block].concat());
    let mut encrypted = encoded.modpow(&exponent, &modulus).to_bytes_le();
    encrypted.resize(length, 0);
    encrypted.reverse();
    Ok(encrypted)
}

/// Masks the bytes by MGF1 (RFC 8017, appendix B.2.1).
fn mask(bytes: &[u8], seed: &[u8]) -> Vec<u8> {
    let counters = 0..bytes.len().div_ceil(HASH_BYTES) as u32;
    let hashes = counters.flat_map(|counter| Sha1::digest([seed, &counter.to_be_bytes()].concat()));
    xor(bytes, &hashes.collect::<Vec<u8>>())
}

/// The mask is repeated if it is shorter.
fn xor(bytes: &[u8], mask: &[u8]) -> Vec<u8> {
    let pairs = bytes.iter().zip(mask.iter().cycle());
    pairs.map(|(byte, mask)| byte ^ mask).collect()
}

/// The modulus and the exponent of an RSA key, alone (PKCS #1) or after the name of its algorithm.
fn parse_public_key(pem: &[u8]) -> io::Result<(BigUint, BigUint)> {
    let pem = String::from_utf8_lossy(pem);
    let lines = pem.lines().take_while(|line| !line.starts_with("-----END"));
    let encoded: String = lines.skip(1).collect();
    let der = base64::prelude::BASE64_STANDARD.decode(encoded);
    let der = der.map_err(|_| malformed())?;
    let mut key = der_content(&mut MessageFields(&der))?;
    if !pem.contains("BEGIN RSA") {
        let _algorithm = der_content(&mut key)?;
        let mut bits = der_content(&mut key)?;
        let _unused_bits = bits.bytes(1)?;
        key = der_content(&mut bits)?;
    }
    let (modulus, exponent) = (der_content(&mut key)?.0, der_content(&mut key)?.0);
    // A zero comes before a number whose highest bit is set.
    if modulus.len().max(exponent.len()) > KEY_BYTES_MAX + 1 {
        return Err(malformed());
    }
    let [modulus, exponent] = [modulus, exponent].map(BigUint::from_bytes_be);
    Ok((modulus, exponent))
}

/// Takes the next element in DER, and returns its content.
fn der_content<'a>(fields: &mut MessageFields<'a>) -> io::Result<MessageFields<'a>> {
    let (_tag, first) = (fields.bytes(1)?, fields.number(1)? as usize);
    let length = match first {
        0..=0x7f => first,
        0x81 | 0x82 => {
            let digits = fields.bytes(first - 0x80)?.iter();
            digits.fold(0, |length, digit| length << 8 | usize::from(*digit))
        }
        _ => return Err(malformed()),
    };
    fields.bytes(length).map(MessageFields)
}

#[cfg(test)]
pub(super) mod tests {
    use base64::prelude::BASE64_STANDARD;

    use super::*;

    pub(in super::super) const NONCE: &[u8] = b"abcdefghijklmnopqrst";
    pub(in super::super) const KEY: &str = "\
-----BEGIN PUBLIC KEY-----
MFwwDQYJKoZIhvcNAQEBBQADSwAwSAJBAN2NLCy77Y0RYH/jWMySmjWmYCodoEUN
yD/kEwpiSVEKjlIrmEY7CwdZd5V+PqirNsjpsC3Vi7DTdH7JpsjbycsCAwEAAQ==
-----END PUBLIC KEY-----
";
    const BARE_KEY: &str = "\
-----BEGIN RSA PUBLIC KEY-----
MEgCQQDdjSwsu+2NEWB/41jMkpo1pmAqHaBFDcg/5BMKYklRCo5SK5hGOwsHWXeV
fj6oqzbI6bAt1Yuw03R+yabI28nLAgMBAAE=
-----END RSA PUBLIC KEY-----
";

    #[test]
    fn proofs_are_those_that_python_computes() {
        let proofs = [native_proof(b"secret", NONCE), sha2_proof(b"secret", NONCE)];
        let expected = [
            "iBfFD6d52u8BDudXeCWwhH35hC4=",
            "x24omGEqTPBCx3+oxHAsTGTAwsVXxTxNdVlaqmq66Ak=",
        ];
        assert_eq!(proofs.map(|proof| BASE64_STANDARD.encode(proof)), expected);
    }

    #[test]
    fn a_password_is_encrypted_to_what_openssl_decrypts() {
        let expected = "pugiHKlJ42889bM946dLQDkqRuc++fcYjI5qogmoIGdCwyl/oNpmggqK2ZQFuvbc\
                        2v28ZN5SNlMAU7X3KL1iaQ==";
        for key in [KEY, BARE_KEY] {
            let encrypted = encrypt_seeded(&xor(b"secret\0", NONCE), key.as_bytes(), [7; 20]);
            assert_eq!(BASE64_STANDARD.encode(encrypted.unwrap()), expected);
        }
    }

    #[test]
    fn a_damaged_key_or_too_long_a_password_is_an_error() {
        for length in 0..KEY.find("==").unwrap() {
            assert!(encrypt(b"secret", NONCE, &KEY.as_bytes()[..length]).is_err());
        }
        assert!(encrypt(&[1; 22], NONCE, KEY.as_bytes()).is_ok());
        assert!(encrypt(&[1; 23], NONCE, KEY.as_bytes()).is_err());
    }
}
