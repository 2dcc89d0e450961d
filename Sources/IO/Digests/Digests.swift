import ApusCCrypto
import ApusCZlib

/// SHA-256, implemented by OpenSSL.
public enum SHA256 {
    public static let length = 32

    public static func digest(of bytes: [UInt8]) -> [UInt8] {
        [UInt8](unsafeUninitializedCapacity: length) { digest, count in
            apus_sha256(bytes, bytes.count, digest.baseAddress)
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

/// MD5, for protocols that require it. Do not use it for security.
public enum MD5 {
    public static func digest(of bytes: [UInt8]) -> [UInt8] {
        [UInt8](unsafeUninitializedCapacity: 16) { digest, count in
            digest.initialize(repeating: 0)
            _ = EVP_Digest(bytes, bytes.count, digest.baseAddress, nil, EVP_md5(), nil)
            count = 16
        }
    }
}

/// CRC-32 (ISO 3309), implemented by zlib.
public enum CRC32 {
    /// - Parameter previous: The checksum of the preceding bytes, or 0 if there are none.
    public static func checksum(of bytes: ArraySlice<UInt8>, continuing previous: UInt32) -> UInt32 {
        // Given a null pointer, zlib would return the initial value.
        guard !bytes.isEmpty else { return previous }
        return bytes.withUnsafeBufferPointer { UInt32(crc32_z(uLong(previous), $0.baseAddress, $0.count)) }
    }
}

public enum ConstantTime {
    /// Compares a secret with a guess, in a time that does not reveal how many bytes of the guess are correct.
    public static func areEqual(_ secret: [UInt8], _ guess: [UInt8]) -> Bool {
        secret.count == guess.count && CRYPTO_memcmp(secret, guess, secret.count) == 0
    }
}

public enum Hex {
    /// Returns two lowercase digits per byte.
    public static func encode(_ bytes: ArraySlice<UInt8>) -> String {
        String(unsafeUninitializedCapacity: 2 * bytes.count) { text in
            for (index, byte) in bytes.enumerated() {
                text[2 * index] = digit(byte >> 4)
                text[2 * index + 1] = digit(byte & 15)
            }
            return 2 * bytes.count
        }
    }

    private static func digit(_ value: UInt8) -> UInt8 { value + (value < 10 ? 48 : 87) }
}
