import ApusCCrypto

/// AES-SIV (RFC 5297), implemented by OpenSSL. It uses no nonce, so a cloned virtual machine cannot repeat one.
///
/// The trade-off is that equal messages have equal ciphertexts. Not thread-safe.
final class SyntheticIV {
    static let tagBytes = 16

    private let cipher: OpaquePointer
    private let context: OpaquePointer

    /// Creates a cipher, or returns nil if OpenSSL does not provide AES-SIV, as in FIPS mode.
    ///
    /// - Parameter bits: The AES key size. An SIV key is twice as long.
    init?(bits: Int = 256) {
        guard let cipher = EVP_CIPHER_fetch(nil, "AES-\(bits)-SIV", nil) else { return nil }
        guard let context = EVP_CIPHER_CTX_new() else {
            EVP_CIPHER_free(cipher)
            return nil
        }
        self.cipher = cipher
        self.context = context
    }

    deinit {
        EVP_CIPHER_CTX_free(context)
        EVP_CIPHER_free(cipher)
    }

    /// Returns the tag followed by the ciphertext, or nil if OpenSSL fails.
    func encrypt(_ message: [UInt8], associatedData header: [UInt8], key: [UInt8]) -> [UInt8]? {
        var tag = [UInt8](repeating: 0, count: Self.tagBytes)
        guard EVP_CipherInit_ex2(context, cipher, key, nil, 1, nil) == 1,
            let ciphertext = runCipher(message, associatedData: header),
            EVP_CIPHER_CTX_ctrl(context, EVP_CTRL_AEAD_GET_TAG, Int32(Self.tagBytes), &tag) == 1
        else { return nil }
        return tag + ciphertext
    }

    /// Returns the plaintext, or nil if the key or the associated data does not match or the ciphertext was modified.
    func decrypt(_ ciphertext: ArraySlice<UInt8>, associatedData header: [UInt8], key: [UInt8]) -> [UInt8]? {
        guard ciphertext.count > Self.tagBytes else { return nil }
        var tag = Array(ciphertext.prefix(Self.tagBytes))
        guard EVP_CipherInit_ex2(context, cipher, key, nil, 0, nil) == 1,
            EVP_CIPHER_CTX_ctrl(context, EVP_CTRL_AEAD_SET_TAG, Int32(Self.tagBytes), &tag) == 1
        else { return nil }
        return runCipher(Array(ciphertext.dropFirst(Self.tagBytes)), associatedData: header)
    }

    private func runCipher(_ input: [UInt8], associatedData header: [UInt8]) -> [UInt8]? {
        var output = [UInt8](repeating: 0, count: input.count)
        var count: Int32 = 0
        // SIV produces all output in the update call. The final call only reports whether the tag is valid.
        var finalOutput = [UInt8](repeating: 0, count: Self.tagBytes)
        guard EVP_CipherUpdate(context, nil, &count, header, Int32(header.count)) == 1,
            EVP_CipherUpdate(context, &output, &count, input, Int32(input.count)) == 1,
            EVP_CipherFinal_ex(context, &finalOutput, &count) == 1
        else { return nil }
        return output
    }
}
