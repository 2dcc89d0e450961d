import ApusCCrypto

/// Controls how long OpenSSL's global state exists. libcurl and hiredis share that state with Apus.
public enum OpenSSLLifetime {
    /// Keeps `exit` from freeing the state, which would crash any other thread that is still using OpenSSL, for example
    /// in a TLS handshake. Has no effect once the process has initialized OpenSSL in another way.
    public static func disableCleanupAtExit() {
        // Dropped: the result, because the first real use of OpenSSL reports a failed initialization.
        _ = OPENSSL_init_crypto(UInt64(OPENSSL_INIT_NO_ATEXIT), nil)
    }
}
