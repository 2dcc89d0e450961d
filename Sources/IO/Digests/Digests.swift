import ApusCCrypto

/// SHA-256, implemented by OpenSSL.
public enum SHA256 {
    public static let length = 32

    public static func digest(of bytes: [UInt8]) -> [UInt8] {
        [UInt8](unsafeUninitializedCapacity: length) { digest, count in
            _ = ApusCCrypto.SHA256(bytes, bytes.count, digest.baseAddress)
            count = length
        }
    }

    /// Returns the HMAC-SHA256 (RFC 2104) of `bytes` under `key`.
    public static func authenticationCode(of bytes: [UInt8], key: [UInt8]) -> [UInt8] {
        [UInt8](unsafeUninitializedCapacity: length) { code, count in
            var size: UInt32 = 0
            _ = HMAC(EVP_sha256(), key, Int32(key.count), bytes, bytes.count, code.baseAddress, &size)
            count = Int(size)
        }
    }
}

/// SHA-1, for protocols that require it. Do not use it for security.
public enum SHA1 {
    public static func digest(of bytes: [UInt8]) -> [UInt8] {
        [UInt8](unsafeUninitializedCapacity: 20) { digest, count in
            _ = ApusCCrypto.SHA1(bytes, bytes.count, digest.baseAddress)
            count = 20
        }
    }
}
