import ApusCCrypto
public import ApusEventLoop
public import ApusPrimitives

/// Chooses the cluster keys for links between nodes. The policy is called on the event loop for every connection,
/// because keys can change at run time.
public protocol LinkKeyPolicy: AnyObject, Sendable {
    /// Returns the key for a connection to `address`, or nil to connect in plaintext.
    func key(toDial address: Address) -> ClusterKey?
    /// Returns the key with the given ID, or nil if this node does not have it.
    func acceptedKey(withID id: KeyID) -> ClusterKey?
    var acceptsPlain: Bool { get }
    /// Called when a connection is rejected. The connection's owner is also notified, through `didFail`.
    func reportRejectedLink(peer: Address?, reason: LinkRejection)
}

/// The reason why two nodes could not establish a link.
public enum LinkRejection: Hashable, Sendable {
    /// The peer connected without a key, and this node requires one.
    case plain
    /// The peer connected with a key that this node does not have.
    case unknownKey(KeyID)
    /// The peer connected with TLS, but did not prove that it has a cluster key.
    case unproven(String)
    /// This node connected with the given key, and the peer either rejected the key or failed to prove that it has the
    /// key.
    case handshakeFailed(KeyID, String)
    /// This node connected with the given key, and the peer closed the connection without responding. The peer may be
    /// exiting, or may run a version without cluster keys.
    case closedInHandshake(KeyID)
}

extension SecureNetwork {
    /// Creates a network for links between nodes: TLS 1.3 with a cluster key as the external pre-shared key (RFC 8446,
    /// section 2.2), and no certificates.
    public convenience init(
        sharedKeysOver transport: any StreamNetwork, policy: any LinkKeyPolicy, scheduler: any Scheduler
    ) {
        self.init(TLSSharedKeyRole(policy), over: transport, scheduler: scheduler)
    }
}

/// The TLS configuration of connections between nodes: TLS 1.3 with a pre-shared key and X25519.
///
/// All members share the key, so TLS cannot distinguish one member from another. The peer protocol's own handshake
/// detects a connection that has reached the wrong member.
final class TLSSharedKeyRole: TLSRole {
    private let policy: any LinkKeyPolicy
    private let recordsPerKey: Int
    /// The TLS context. Created lazily, because most nodes never perform a handshake.
    private var context: TLSContext?

    init(_ policy: any LinkKeyPolicy, recordsPerKey: Int = TLSSession.recordsPerKey) {
        self.policy = policy
        self.recordsPerKey = recordsPerKey
    }

    func makeOutboundSession(to address: Address) throws(TLSFailure) -> TLSSession? {
        guard let key = policy.key(toDial: address) else { return nil }
        let session = try makeSession(for: SharedKeyHandshake(dialling: key))
        // Require certificate verification. The context trusts no certificate authority, so a server cannot
        // authenticate with a certificate instead of the cluster key.
        SSL_set_verify(session.ssl, SSL_VERIFY_PEER, nil)
        SSL_set_psk_use_session_callback(session.ssl) { ssl, _, identity, count, secret in
            guard let handshake = TLSSession.session(owningSSL: ssl)?.sharedKey,
                let made = handshake.makePSKSession(for: ssl)
            else { return 0 }
            identity?.pointee = UnsafePointer(handshake.identity.baseAddress)
            count?.pointee = handshake.identity.count
            secret?.pointee = made
            return 1
        }
        return session
    }

    func makeInboundSession() throws(TLSFailure) -> TLSSession {
        let session = try makeSession(for: SharedKeyHandshake(accepting: policy))
        SSL_set_psk_find_session_callback(session.ssl) { ssl, identity, count, secret in
            guard let handshake = TLSSession.session(owningSSL: ssl)?.sharedKey else { return 0 }
            handshake.selectKey(
                forPSKIdentity: String(decoding: UnsafeBufferPointer(start: identity, count: count), as: UTF8.self))
            // Without a pre-shared key the handshake fails, because there is no certificate.
            secret?.pointee = handshake.makePSKSession(for: ssl)
            return 1
        }
        return session
    }

    func decisionForPlaintextConnection(from remote: Address?) -> PlaintextDecision {
        if policy.acceptsPlain { return .accept }
        policy.reportRejectedLink(peer: remote, reason: .plain)
        return .close
    }

    func reportHandshakeFailure(of session: TLSSession, with remote: Address?, failure: TLSFailure?) {
        guard let handshake = session.sharedKey else { return }
        if handshake.isClient, let id = handshake.key?.id {
            policy.reportRejectedLink(
                peer: remote, reason: failure.map { .handshakeFailed(id, $0.description) } ?? .closedInHandshake(id))
        } else if let failure {
            policy.reportRejectedLink(
                peer: remote, reason: handshake.unknownKeyID.map { .unknownKey($0) } ?? .unproven(failure.description))
        }
    }

    private func makeSession(for handshake: SharedKeyHandshake) throws(TLSFailure) -> TLSSession {
        let session = try TLSSession(try cachedContext(), isClient: handshake.isClient, recordsPerKey: recordsPerKey)
        session.sharedKey = handshake
        return session
    }

    private func cachedContext() throws(TLSFailure) -> TLSContext {
        if let context { return context }
        let made = try TLSContext(minimumVersion: TLS1_3_VERSION, groups: "X25519:P-256")
        // With hardware support, AES takes half the time of ChaCha20.
        try TLSFailure.throwUnlessSuccess(SSL_CTX_set_ciphersuites(made.pointer, "TLS_AES_128_GCM_SHA256"))
        context = made
        return made
    }
}

/// Tracks the cluster key of one TLS handshake.
final class SharedKeyHandshake {
    /// The cipher suite ID of TLS_AES_128_GCM_SHA256.
    private static let suite: [UInt8] = [0x13, 0x01]

    private let policy: (any LinkKeyPolicy)?
    private(set) var key: ClusterKey?
    /// The key ID that the client offered, if this node does not have that key. Nil otherwise.
    private(set) var unknownKeyID: KeyID?
    /// The PSK identity: the client's key ID in hexadecimal. The buffer is stored here, because OpenSSL reads it after
    /// the PSK callback has returned.
    let identity: UnsafeMutableBufferPointer<UInt8>

    init(dialling key: ClusterKey) {
        self.key = key
        policy = nil
        let text = Array(key.id.description.utf8)
        identity = .allocate(capacity: text.count)
        _ = identity.initialize(from: text)
    }

    init(accepting policy: any LinkKeyPolicy) {
        self.policy = policy
        identity = .allocate(capacity: 0)
    }

    deinit { identity.deallocate() }

    var isClient: Bool { policy == nil }

    func selectKey(forPSKIdentity identity: String) {
        let id = KeyID(identity)
        key = id.flatMap { policy?.acceptedKey(withID: $0) }
        unknownKeyID = key == nil ? id : nil
    }

    /// Returns the cluster key as the `SSL_SESSION` that OpenSSL expects, which the caller must free. Returns nil if no
    /// key is selected or OpenSSL fails.
    func makePSKSession(for ssl: OpaquePointer?) -> OpaquePointer? {
        guard let bytes = key?.linkKey, let secret = SSL_SESSION_new() else { return nil }
        guard let suite = SSL_CIPHER_find(ssl, Self.suite), SSL_SESSION_set_cipher(secret, suite) == 1,
            SSL_SESSION_set1_master_key(secret, bytes, bytes.count) == 1,
            SSL_SESSION_set_protocol_version(secret, TLS1_3_VERSION) == 1
        else {
            SSL_SESSION_free(secret)
            return nil
        }
        return secret
    }

    /// Throws unless the handshake used the pre-shared key. The system's `openssl.cnf` can add a certificate and
    /// trusted authorities to every context, which would let a handshake succeed without the key.
    func verifyKeyWasUsed(in session: TLSSession) throws(TLSFailure) {
        guard key != nil, SSL_session_reused(session.ssl) == 1 else {
            throw TLSFailure("the peer did not authenticate with a cluster key")
        }
    }
}
