//! Random identifiers.

/// Returns a lowercase version 4 UUID, the format of all Nomad IDs.
pub fn uuid() -> String {
    uuid::Uuid::new_v4().to_string()
}

/// Returns a random non-zero number, for IDs that must never repeat, such as a server's.
pub fn random_u64() -> u64 {
    loop {
        let (high, low) = uuid::Uuid::new_v4().as_u64_pair();
        // Each half has fixed version or variant bits; mixing the halves removes them.
        let mixed = high ^ low.rotate_left(29).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        if mixed != 0 {
            return mixed;
        }
    }
}
