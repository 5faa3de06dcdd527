//! Uses keys that tidemark does not hold itself: on a PKCS#11 token, behind a command hook, or in
//! offline storage.
