import ApusCCrypto
public import ApusEventLoop
public import ApusPrimitives

/// Which keys links use. It is asked on the loop, anew for each connection, since keys change.
public protocol LinkKeyPolicy: AnyObject {
    /// - Returns: nil to dial plainly.
    func key(toDial address: Address) -> ClusterKey?
    /// - Returns: nil if this node has no such key.
    func key(accepting id: KeyID) -> ClusterKey?
    var acceptsPlain: Bool { get }
    /// A connection was not made. Its owner is told by `failed`, too.
    func handleRejection(_ peer: Address?, _ reason: LinkRejection)
}

/// Why two nodes did not get a link.
public enum LinkRejection: Hashable, Sendable {
    /// It has dialled without a key, and that is not accepted.
    case plain
    /// It has dialled with a key that this node does not have.
    case unknownKey(KeyID)
    /// It has dialled with TLS, and did not prove that it has a key.
    case unproven(String)
    /// We have dialled with this key, and it has refused that, or did not prove that it has it.
    case handshakeFailed(KeyID, String)
    /// We have dialled with this key, and it has closed the connection without a word. Versions that know no keys do that, and
    /// processes that end.
    case closedInHandshake(KeyID)
}

extension SecureNetwork {
    /// For links between nodes: TLS 1.3 with a cluster key as external pre-shared key (RFC 8446, 2.2), and no certificates.
    public convenience init(
        sharedKeysOver transport: any StreamNetwork, policy: any LinkKeyPolicy, scheduler: any Scheduler
    ) {
        self.init(TLSSharedKeyRole(policy), over: transport, scheduler: scheduler)
    }
}

/// The TLS role of connections between nodes: TLS 1.3 with a pre-shared key and X25519. All members share the key, so
/// it is the hello inside the connection that detects a redirection to another member.
final class TLSSharedKeyRole: TLSRole {
    private let policy: any LinkKeyPolicy
    private let recordsPerKey: Int
    /// Made for the first handshake: most nodes never have one.
    private var context: TLSContext?

    init(_ policy: any LinkKeyPolicy, recordsPerKey: Int = TLSSession.recordsPerKey) {
        self.policy = policy
        self.recordsPerKey = recordsPerKey
    }

    func dial(_ address: Address) throws(TLSFailure) -> TLSSession? {
        guard let key = policy.key(toDial: address) else { return nil }
        let session = try makeSession(SharedKeyHandshake(dialling: key))
        // No authority is known, so no certificate can stand in for the key.
        SSL_set_verify(session.ssl, SSL_VERIFY_PEER, nil)
        SSL_set_psk_use_session_callback(session.ssl) { ssl, _, identity, count, secret in
            guard let handshake = TLSSession.fromSSL(ssl)?.sharedKey, let made = handshake.makePSKSession(for: ssl)
            else { return 0 }
            identity?.pointee = UnsafePointer(handshake.identity.baseAddress)
            count?.pointee = handshake.identity.count
            secret?.pointee = made
            return 1
        }
        return session
    }

    func accept() throws(TLSFailure) -> TLSSession {
        let session = try makeSession(SharedKeyHandshake(accepting: policy))
        SSL_set_psk_find_session_callback(session.ssl) { ssl, identity, count, secret in
            guard let handshake = TLSSession.fromSSL(ssl)?.sharedKey else { return 0 }
            handshake.selectKey(String(decoding: UnsafeBufferPointer(start: identity, count: count), as: UTF8.self))
            // Without a secret the handshake fails, since there is no certificate.
            secret?.pointee = handshake.makePSKSession(for: ssl)
            return 1
        }
        return session
    }

    func acceptPlain(from remote: Address?) -> PlaintextDecision {
        if policy.acceptsPlain { return .accept }
        policy.handleRejection(remote, .plain)
        return .close
    }

    func handleHandshakeFailure(_ session: TLSSession, with remote: Address?, _ failure: TLSFailure?) {
        guard let handshake = session.sharedKey else { return }
        if handshake.isClient, let id = handshake.key?.id {
            policy.handleRejection(
                remote, failure.map { .handshakeFailed(id, $0.description) } ?? .closedInHandshake(id))
        } else if let failure {
            policy.handleRejection(
                remote, handshake.unknownKeyID.map { .unknownKey($0) } ?? .unproven(failure.description))
        }
    }

    private func makeSession(_ handshake: SharedKeyHandshake) throws(TLSFailure) -> TLSSession {
        let session = try TLSSession(try cachedContext(), isClient: handshake.isClient, recordsPerKey: recordsPerKey)
        session.sharedKey = handshake
        return session
    }

    private func cachedContext() throws(TLSFailure) -> TLSContext {
        if let context { return context }
        let made = try TLSContext(minimumVersion: TLS1_3_VERSION, groups: "X25519:P-256")
        // With AES in the processor it takes half the time of ChaCha20.
        try TLSFailure.check(SSL_CTX_set_ciphersuites(made.pointer, "TLS_AES_128_GCM_SHA256"))
        context = made
        return made
    }
}

/// Which key one handshake is about.
final class SharedKeyHandshake {
    /// The number of TLS_AES_128_GCM_SHA256.
    private static let suite: [UInt8] = [0x13, 0x01]

    private let policy: (any LinkKeyPolicy)?
    private(set) var key: ClusterKey?
    /// What the dialler has named, if this node has no such key.
    private(set) var unknownKeyID: KeyID?
    /// The id of the dialler's key, in hex. OpenSSL reads it after the callback has returned.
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

    func selectKey(_ identity: String) {
        let id = KeyID(identity)
        key = id.flatMap { policy?.key(accepting: $0) }
        unknownKeyID = key == nil ? id : nil
    }

    /// The key as OpenSSL wants it, an `SSL_SESSION`. Who gets it frees it.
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

    /// Throws unless the key was used. The system's `openssl.cnf` can give every context a certificate, and authorities.
    func verifyKeyWasUsed(_ session: TLSSession) throws(TLSFailure) {
        guard key != nil, SSL_session_reused(session.ssl) == 1 else {
            throw TLSFailure("the peer did not authenticate with a cluster key")
        }
    }
}
