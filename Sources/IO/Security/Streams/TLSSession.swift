import ApusCCrypto

/// One endpoint of a TLS connection. Does no I/O: the caller passes in received bytes and collects the bytes to send.
///
/// OpenSSL reads and writes through a custom `BIO_METHOD`, because its memory BIOs would add a copy and never shrink
/// their buffers.
final class TLSSession {
    /// The maximum plaintext size of one TLS record.
    static let recordBytes = 16 << 10
    /// The number of records after which the key is updated. AES-GCM allows 2^24.5 records per key (RFC 8446, section
    /// 5.5), and OpenSSL does not count them.
    static let recordsPerKey = 1 << 22
    /// The maximum number of consecutive TLS key updates from a peer. After that many, the peer must send
    /// `bytesBetweenUpdates` bytes of data before its next update. OpenSSL itself has no limit, and each update costs
    /// 80 microseconds.
    static let maxConsecutiveKeyUpdates = 16
    static let bytesBetweenUpdates = 64 << 10

    /// The reason why `decrypt` stopped.
    enum StopReason {
        case needsInput
        case bufferFull
        /// The peer has sent `close_notify`.
        case ended
        case failed(TLSFailure)
    }

    let ssl: OpaquePointer
    /// The state that the pre-shared key callbacks need. Nil if the session uses certificates.
    var sharedKey: SharedKeyHandshake?
    private let recordsPerKey: Int
    private var input = UnsafeRawBufferPointer(start: nil, count: 0)
    private var output: [UInt8] = []
    private var sentRecords = 0
    private var receivedUpdates = 0
    private var bytesSinceUpdates = 0

    init(_ context: TLSContext, isClient: Bool, recordsPerKey: Int = TLSSession.recordsPerKey) throws(TLSFailure) {
        guard let ssl = SSL_new(context.pointer) else { throw .fromErrorQueue() }
        self.ssl = ssl
        self.recordsPerKey = recordsPerKey
        guard let bio = BIO_new(Self.method) else { throw .fromErrorQueue() }
        let this = Unmanaged.passUnretained(self).toOpaque()
        BIO_set_data(bio, this)
        SSL_set_bio(ssl, bio, bio)
        try TLSFailure.throwUnlessSuccess(SSL_set_ex_data(ssl, 0, this))
        SSL_set_msg_callback(ssl) { isSent, _, kind, message, count, ssl, _ in
            guard isSent == 0, kind == SSL3_RT_HANDSHAKE, count > 0,
                message?.load(as: UInt8.self) == UInt8(SSL3_MT_KEY_UPDATE)
            else { return }
            TLSSession.session(owningSSL: ssl)?.receivedUpdates += 1
        }
        if isClient { SSL_set_connect_state(ssl) } else { SSL_set_accept_state(ssl) }
    }

    deinit { SSL_free(ssl) }

    static func session(owningSSL ssl: OpaquePointer?) -> TLSSession? {
        session(fromOpaquePointer: SSL_get_ex_data(ssl, 0))
    }

    private static func session(fromOpaquePointer pointer: UnsafeMutableRawPointer?) -> TLSSession? {
        pointer.map { Unmanaged<TLSSession>.fromOpaque($0).takeUnretainedValue() }
    }

    /// Removes and returns the bytes that must be sent to the peer.
    func takeBytesToSend() -> [UInt8] { exchange(&output, with: []) }

    /// Advances the handshake, and leaves any unconsumed input in `bytes`. Returns whether the handshake is complete.
    func tryCompleteHandshake(consuming bytes: inout UnsafeRawBufferPointer) throws(TLSFailure) -> Bool {
        setInput(bytes)
        defer { bytes = takeUnreadInput() }
        let result = SSL_do_handshake(ssl)
        if result == 1 { return true }
        if SSL_get_error(ssl, result) == SSL_ERROR_WANT_READ { return false }
        let verdict = SSL_get_verify_result(ssl)
        guard verdict != Int(X509_V_OK) else { throw .fromErrorQueue() }
        ERR_clear_error()
        throw TLSFailure("certificate verification failed: " + String(cString: X509_verify_cert_error_string(verdict)))
    }

    /// Decrypts `bytes` into `plaintext`, and leaves any unconsumed input in `bytes`. Decrypts only whole TLS records,
    /// so that no decrypted data stays buffered inside OpenSSL.
    func decrypt(
        _ bytes: inout UnsafeRawBufferPointer, into plaintext: UnsafeMutableRawBufferPointer
    ) -> (count: Int, stop: StopReason) {
        setInput(bytes)
        defer { bytes = takeUnreadInput() }
        var count = 0
        while plaintext.count - count >= Self.recordBytes {
            guard !input.isEmpty else { return (count, .needsInput) }
            let result = SSL_read(ssl, plaintext.baseAddress?.advanced(by: count), Int32(Self.recordBytes))
            guard receivedUpdates <= Self.maxConsecutiveKeyUpdates else {
                ERR_clear_error()
                return (
                    count,
                    .failed(
                        TLSFailure(
                            "the peer sent more than \(Self.maxConsecutiveKeyUpdates) consecutive TLS key updates"))
                )
            }
            guard result > 0 else {
                switch SSL_get_error(ssl, result) {
                case SSL_ERROR_WANT_READ: return (count, .needsInput)
                case SSL_ERROR_ZERO_RETURN: return (count, .ended)
                default: return (count, .failed(.fromErrorQueue()))
                }
            }
            count += Int(result)
            bytesSinceUpdates += Int(result)
            if bytesSinceUpdates >= Self.bytesBetweenUpdates { (receivedUpdates, bytesSinceUpdates) = (0, 0) }
        }
        return (count, .bufferFull)
    }

    /// Encrypts `plaintext`, which must not be empty, and queues the result for `takeBytesToSend`.
    func encrypt(_ plaintext: UnsafeRawBufferPointer) throws(TLSFailure) {
        if sentRecords >= recordsPerKey, SSL_version(ssl) == TLS1_3_VERSION {
            sentRecords = 0
            try TLSFailure.throwUnlessSuccess(SSL_key_update(ssl, SSL_KEY_UPDATE_NOT_REQUESTED))
        }
        let records = (plaintext.count + Self.recordBytes - 1) / Self.recordBytes
        sentRecords += records
        // Each record adds at most 29 bytes of overhead.
        if output.isEmpty { output.reserveCapacity(plaintext.count + 32 * records) }
        var written = 0
        try TLSFailure.throwUnlessSuccess(SSL_write_ex(ssl, plaintext.baseAddress, plaintext.count, &written))
    }

    /// Queues a `close_notify` alert. The peer may continue to send.
    func sendCloseNotify() {
        // This call fails only if the connection has failed, which has already been reported.
        if SSL_shutdown(ssl) < 0 { ERR_clear_error() }
    }

    private func setInput(_ bytes: UnsafeRawBufferPointer) {
        // Clear this thread's OpenSSL error queue, because `SSL_get_error` would blame this session for an unrelated
        // entry, such as one from decrypting a forged gossip datagram.
        ERR_clear_error()
        input = bytes
    }

    private func takeUnreadInput() -> UnsafeRawBufferPointer {
        exchange(&input, with: UnsafeRawBufferPointer(start: nil, count: 0))
    }

    /// The custom BIO method. `nonisolated(unsafe)`: OpenSSL only reads this C structure after its creation.
    nonisolated(unsafe) private static let method: OpaquePointer? = {
        guard let method = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "apus") else { return nil }
        BIO_meth_set_read(method) { bio, target, capacity in
            BIO_clear_flags(bio, BIO_FLAGS_READ | BIO_FLAGS_SHOULD_RETRY)
            // Enforce the key update limit inside the read callback, because a single `SSL_read` processes all pending
            // key updates before it returns.
            guard let session = TLSSession.session(fromOpaquePointer: BIO_get_data(bio)),
                session.receivedUpdates <= TLSSession.maxConsecutiveKeyUpdates
            else { return -1 }
            let count = min(Int(capacity), session.input.count)
            guard count > 0, let target, let source = session.input.baseAddress else {
                BIO_set_flags(bio, BIO_FLAGS_READ | BIO_FLAGS_SHOULD_RETRY)
                return -1
            }
            UnsafeMutableRawPointer(target).copyMemory(from: source, byteCount: count)
            session.input = UnsafeRawBufferPointer(rebasing: session.input[count...])
            return Int32(count)
        }
        BIO_meth_set_write(method) { bio, source, count in
            TLSSession.session(fromOpaquePointer: BIO_get_data(bio))?.output += UnsafeRawBufferPointer(
                start: source, count: Int(count))
            return count
        }
        BIO_meth_set_ctrl(method) { _, command, _, _ in command == BIO_CTRL_FLUSH ? 1 : 0 }
        BIO_meth_set_create(method) { bio in
            BIO_set_init(bio, 1)
            return 1
        }
        return method
    }()
}
