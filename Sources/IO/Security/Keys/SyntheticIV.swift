import ApusCCrypto

/// AES-SIV (RFC 5297), by OpenSSL. It takes no nonce, so a virtual machine that was cloned cannot repeat one.
///
/// The price is that equal messages look equal. For one thread.
final class SyntheticIV {
    static let tagBytes = 16

    private let cipher: OpaquePointer
    private let context: OpaquePointer

    /// - Parameter bits: of AES. A key has twice as many.
    /// - Returns: nil: this OpenSSL does not offer it, as in FIPS mode.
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

    /// - Returns: the tag, then the encrypted message.
    func encrypt(_ message: [UInt8], associatedData header: [UInt8], key: [UInt8]) -> [UInt8]? {
        var tag = [UInt8](repeating: 0, count: Self.tagBytes)
        guard EVP_CipherInit_ex2(context, cipher, key, nil, 1, nil) == 1,
            let ciphertext = runCipher(message, associatedData: header),
            EVP_CIPHER_CTX_ctrl(context, EVP_CTRL_AEAD_GET_TAG, Int32(Self.tagBytes), &tag) == 1
        else { return nil }
        return tag + ciphertext
    }

    /// - Returns: nil: it was not sealed with this key beside this header, or was changed since.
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
        // SIV has all of its output after the update: the last call only says whether the tag fits.
        var finalOutput = [UInt8](repeating: 0, count: Self.tagBytes)
        guard EVP_CipherUpdate(context, nil, &count, header, Int32(header.count)) == 1,
            EVP_CipherUpdate(context, &output, &count, input, Int32(input.count)) == 1,
            EVP_CipherFinal_ex(context, &finalOutput, &count) == 1
        else { return nil }
        return output
    }
}
