//! Runs Argon2 in working memory that is reused, and wiped after each hash.

use argon2_rust::params::{self, TagLen};
use argon2_rust::{Algorithm, Argon2, Hasher, Version};

use crate::password::Error;
use crate::password::phc::{HASH_BYTES, Params, SALT_BYTES};

/// Argon2's working memory. Each hashing thread has one, and reuses it for every password.
#[derive(Default)]
pub struct Memory {
    hasher: Option<Hasher>,
    worked_kib: u64,
}

impl Memory {
    /// Allocates and touches enough memory for `params`. The buffer grows if a stored hash needs more, and
    /// never shrinks.
    ///
    /// # Errors
    /// [`Error::OutOfMemory`].
    pub fn new(params: Params) -> Result<Self, Error> {
        let mut memory = Self::default();
        // The kernel assigns pages on first use, and a node allows huge ones only during this call.
        // The library has no cheaper way to write to its memory than one pass.
        let one_pass = library_params(params.memory_kib(), 1, params.lanes(), HASH_BYTES)?;
        memory
            .reserve(&Argon2::new(Algorithm::Argon2id, Version::V0x13, one_pass))?
            .hash_into(&[], &[0; SALT_BYTES], &mut [0; HASH_BYTES])
            .map_err(Error::Argon2)?;
        Ok(memory)
    }

    /// The total cost (KiB times passes) of the hashes computed in this memory. Tests use it to
    /// show that all password checks cost the same (S23).
    #[must_use]
    pub fn worked_kib(&self) -> u64 {
        self.worked_kib
    }

    /// Runs Argon2 in this memory.
    pub(crate) fn run(
        &mut self,
        argon2: &Argon2,
        password: &[u8],
        salt: &[u8],
        output: &mut [u8],
    ) -> Result<(), Error> {
        self.worked_kib = self.worked_kib.saturating_add(work_kib(argon2));
        self.reserve(argon2)?
            .hash_into(password, salt, output)
            .map_err(Error::Argon2)
    }

    fn reserve(&mut self, argon2: &Argon2) -> Result<&mut Hasher, Error> {
        let hasher = self.hasher.get_or_insert_with(|| argon2.hasher());
        hasher.set_argon2(*argon2);
        hasher.reserve().map_err(|_| Error::OutOfMemory {
            memory_kib: argon2.params().memory_kib(),
        })?;
        Ok(hasher)
    }
}

/// The function that computes our own hashes.
pub(super) fn argon2id(params: Params, hash_bytes: usize) -> Result<Argon2, Error> {
    let params = library_params(
        params.memory_kib(),
        params.passes(),
        params.lanes(),
        hash_bytes,
    )?;
    Ok(Argon2::new(Algorithm::Argon2id, Version::V0x13, params))
}

pub(super) fn library_params(
    memory_kib: u32,
    passes: u32,
    lanes: u32,
    hash_bytes: usize,
) -> Result<params::Params, Error> {
    params::Params::builder()
        .memory(params::Memory::kib(memory_kib.into()))
        .passes(passes)
        .lanes(lanes)
        // The hashing pool bounds the threads, so one thread fills all lanes.
        .threads(1)
        .tag_len(TagLen::bytes(hash_bytes as u64))
        .build()
        .map_err(Error::Argon2)
}

/// The cost of one hash: its memory in KiB times its passes.
pub(super) fn work_kib(argon2: &Argon2) -> u64 {
    u64::from(argon2.params().memory_kib()) * u64::from(argon2.params().passes())
}

/// Releases up to 0.5.0 hashed with the crate `argon2`, so their stored hashes need its results.
#[cfg(test)]
mod tests {
    use data_encoding::HEXLOWER;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    /// Returns the same function in the other crate.
    fn other<'a>(ours: &Argon2, secret: &'a [u8], data: &[u8]) -> argon2::Argon2<'a> {
        let params = argon2::ParamsBuilder::new()
            .m_cost(ours.params().memory_kib())
            .t_cost(ours.params().passes())
            .p_cost(ours.params().lanes())
            .output_len(ours.params().tag_len_bytes())
            .data(argon2::AssociatedData::new(data).unwrap())
            .build();
        let algorithm = argon2::Algorithm::new(ours.algorithm().as_str()).unwrap();
        let version = ours.version().as_u32().try_into().unwrap();
        argon2::Argon2::new_with_secret(secret, algorithm, version, params.unwrap()).unwrap()
    }

    fn assert_same_hash(memory: &mut Memory, argon2: &Argon2, password: &[u8], salt: &[u8]) {
        let mut ours = vec![0; argon2.params().tag_len_bytes()];
        let mut expected = ours.clone();
        memory.run(argon2, password, salt, &mut ours).unwrap();
        other(argon2, &[], &[])
            .hash_password_into(password, salt, &mut expected)
            .unwrap();
        assert_eq!(ours, expected, "{argon2:?}");
    }

    #[test]
    fn both_crates_compute_the_test_vectors_of_rfc_9106() {
        let (password, salt, secret, data) = ([1; 32], [2; 16], [3; 8], [4; 12]);
        for (algorithm, tag) in [
            (
                Algorithm::Argon2d,
                "512b391b6f1162975371d30919734294f868e3be3984f3c1a13a4db9fabe4acb",
            ),
            (
                Algorithm::Argon2i,
                "c814d9d1dc7f37aa13f0d77f2494bda1c8de6b016dd388d29952a4c4672b6ce8",
            ),
            (
                Algorithm::Argon2id,
                "0d640df58d78766c08c037a34a8b53c9d01ef0452d75b65eb52520e96b01e659",
            ),
        ] {
            let argon2 = Argon2::new(
                algorithm,
                Version::V0x13,
                library_params(32, 3, 4, 32).unwrap(),
            );
            let (mut ours, mut theirs) = ([0; 32], [0; 32]);
            Memory::default()
                .reserve(&argon2)
                .unwrap()
                .hash_into_with_ad(&password, &salt, &secret, &data, &mut ours)
                .unwrap();
            other(&argon2, &secret, &data)
                .hash_password_into(&password, &salt, &mut theirs)
                .unwrap();
            assert_eq!([ours, theirs].map(|hash| HEXLOWER.encode(&hash)), [tag; 2]);
        }
    }

    #[test]
    fn standard_hashes_equal_those_of_the_other_crate() {
        let argon2 = argon2id(Params::STANDARD, HASH_BYTES).unwrap();
        let mut memory = Memory::new(Params::STANDARD).unwrap();
        for password in ["correct horse", "battery staple"] {
            assert_same_hash(&mut memory, &argon2, password.as_bytes(), &[7; 16]);
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn new_memory_has_its_pages_before_the_first_hash() {
        let page_faults = || -> u64 {
            let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
            let (_, fields) = stat.rsplit_once(") ").unwrap();
            fields.split(' ').nth(7).unwrap().parse().unwrap()
        };
        let argon2 = argon2id(Params::STANDARD, HASH_BYTES).unwrap();
        let mut memory = Memory::new(Params::STANDARD).unwrap();
        let before = page_faults();
        memory
            .run(&argon2, b"password", &[7; 16], &mut [0; HASH_BYTES])
            .unwrap();
        // The last MiB alone has 256 small pages.
        assert!(page_faults() - before < 100);
    }

    #[test]
    fn both_crates_accept_the_same_parameters() {
        for memory_kib in 0..140 {
            for (passes, lanes) in
                (0..3).flat_map(|passes| (0..18).map(move |lanes| (passes, lanes)))
            {
                for bytes in [3, 4, 64] {
                    assert_eq!(
                        library_params(memory_kib, passes, lanes, bytes).is_ok(),
                        argon2::Params::new(memory_kib, passes, lanes, Some(bytes)).is_ok(),
                        "m={memory_kib},t={passes},p={lanes}, {bytes} bytes"
                    );
                }
            }
        }
    }

    fn any_function() -> impl Strategy<Value = Argon2> {
        let algorithm = select(&[Algorithm::Argon2d, Algorithm::Argon2i, Algorithm::Argon2id][..]);
        let version = select(&[Version::V0x10, Version::V0x13][..]);
        // From 2 MiB on, the library maps its memory instead of taking it from the heap.
        let extra_kib = prop_oneof![0..64_u32, 0..3000_u32];
        (
            algorithm,
            version,
            extra_kib,
            1..=4_u32,
            1..=16_u32,
            4..=200_usize,
        )
            .prop_map(|(algorithm, version, extra_kib, passes, lanes, bytes)| {
                let params = library_params(8 * lanes + extra_kib, passes, lanes, bytes);
                Argon2::new(algorithm, version, params.unwrap())
            })
    }

    proptest! {
        #[test]
        fn random_hashes_in_reused_memory_equal_those_of_the_other_crate(
            functions in vec(any_function(), 3),
            password in vec(any::<u8>(), 0..300),
            salt in vec(any::<u8>(), 8..70),
        ) {
            let mut memory = Memory::default();
            for argon2 in &functions {
                assert_same_hash(&mut memory, argon2, &password, &salt);
            }
        }
    }
}
