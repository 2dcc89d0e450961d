import ApusEventLoop
import ApusPrimitives
import Glibc
import Testing

@testable import ApusSecurity

@Suite(.serialized) struct SharedKeyTests {
    let key = ClusterKey.random()
    let other = ClusterKey.random()

    /// Dials, writes some bytes, and checks that the acceptor fails the connection.
    private func expectHandshakeRejected(_ dialler: TestPolicy, _ acceptor: TestPolicy) async throws {
        try await NetworkFixture.with { fixture in
            let address = try await fixture.listen(on: fixture.makeSecureNetwork(acceptor))
            let end = await fixture.dial(address, on: fixture.makeSecureNetwork(dialler))
            await fixture.run { end.write([0, 1]) }
            #expect(await fixture.waitFor { fixture.accepted.first?.failure != nil })
            #expect(
                await fixture.waitFor { dialler.dialled == nil || (end.failure?.code == EPROTO && !end.isConnected) })
        }
    }

    @Test(arguments: [true, false]) func unknownKeyIsReportedOnBothSides(acceptorHasOne: Bool) async throws {
        let dialler = TestPolicy(key)
        let acceptor = acceptorHasOne ? TestPolicy(other) : TestPolicy(acceptsPlain: true)
        try await expectHandshakeRejected(dialler, acceptor)
        #expect(acceptor.rejections == [.unknownKey(key.id)])
        guard case .handshakeFailed(key.id, _)? = dialler.rejections.first else { return #expect(Bool(false)) }
    }

    @Test func matchingKeyIDWithWrongSecretIsRejected() async throws {
        let (dialler, acceptor) = (TestPolicy(key), TestPolicy())
        acceptor.accepted[key.id] = other
        try await expectHandshakeRejected(dialler, acceptor)
        #expect(acceptor.rejections == [.unproven("binder does not verify")])
        #expect(dialler.rejections.count == 1)
    }

    @Test func plaintextIsRejectedWhenKeyIsRequired() async throws {
        let acceptor = TestPolicy(key)
        try await expectHandshakeRejected(TestPolicy(), acceptor)
        #expect(acceptor.rejections == [.plain])
    }

    @Test func closeDuringHandshakeIsReported() async throws {
        try await NetworkFixture.with { fixture in
            let policy = TestPolicy(key)
            let end = await fixture.dial(
                try await fixture.listen(on: fixture.tcp), on: fixture.makeSecureNetwork(policy))
            try #require(await fixture.waitFor { !fixture.accepted.isEmpty })
            await fixture.run { fixture.accepted[0].withStream { $0.close() } }
            #expect(
                await fixture.waitFor {
                    end.failure?.code == ECONNRESET && policy.rejections == [.closedInHandshake(key.id)]
                })
        }
    }

    @Test func bothEndsKnowConnectionKey() async throws {
        try await NetworkFixture.with { fixture in
            let (dialler, acceptor) = (TestPolicy(), TestPolicy(key, other, acceptsPlain: true))
            let (near, far) = (fixture.makeSecureNetwork(dialler), fixture.makeSecureNetwork(acceptor))
            let address = try await fixture.listen(on: far)
            for next in [key, nil, other] {
                await fixture.run { dialler.dialled = next }
                let (end, _) = try await fixture.connect(address, on: near)
                await fixture.run { end.write([0]) }
                let own = await fixture.run { end.stream.flatMap { SecureNetwork.connectionInfo(of: $0) } }
                #expect(own == .init(key: next?.id, remote: address, isOutbound: true))
            }
            #expect(
                await fixture.waitFor {
                    let theirs = fixture.accepted.compactMap {
                        $0.stream.flatMap { SecureNetwork.connectionInfo(of: $0) }
                    }
                    return theirs.map(\.key) == [key.id, nil, other.id] && !theirs.contains(where: \.isOutbound)
                })
        }
    }

    // MARK: Records

    /// Returns two sessions that have completed their handshake. The first updates its key after each record.
    private func makeConnectedSessions() throws -> (TLSSession, TLSSession) {
        let role = TLSSharedKeyRole(TestPolicy(key), recordsPerKey: 1)
        let (a, b) = (
            try #require(try role.makeOutboundSession(to: Address(host: "127.0.0.1", port: 1))),
            try role.makeInboundSession()
        )
        var (bytes, isComplete) = ([UInt8](), false)
        for session in [a, b, a, b] {
            isComplete = try bytes.withUnsafeBytes {
                var remaining = $0
                return try session.tryCompleteHandshake(consuming: &remaining)
            }
            bytes = session.takeBytesToSend()
        }
        try #require(isComplete)
        return (a, b)
    }

    /// Returns the plaintext that the session reads from `records`, and the failure, if any.
    private func decrypt(_ records: [UInt8], with session: TLSSession) -> (bytes: [UInt8], failure: String?) {
        var plain = [UInt8](repeating: 0, count: 1 << 20)
        let (count, stop) = records.withUnsafeBytes { buffer in
            var remaining = buffer
            return plain.withUnsafeMutableBytes { session.decrypt(&remaining, into: $0) }
        }
        guard case .failed(let failure) = stop else { return (Array(plain[..<count]), nil) }
        return (Array(plain[..<count]), failure.description)
    }

    @Test(arguments: [16, 17]) func consecutiveKeyUpdatesAreBounded(updates: Int) throws {
        let (a, b) = try makeConnectedSessions()
        for _ in 0...updates { try [UInt8]([1]).withUnsafeBytes { try a.encrypt($0) } }
        let (bytes, failure) = decrypt(a.takeBytesToSend(), with: b)
        #expect(bytes.count == 17)
        #expect(failure == (updates == 16 ? nil : "the peer sent more than 16 consecutive TLS key updates"))
    }

    @Test func recordsAreEncryptedAndTamperingIsDetected() throws {
        let (a, b) = try makeConnectedSessions()
        let text = Array("a payload that nobody may read".utf8)
        try text.withUnsafeBytes { try a.encrypt($0) }
        var records = a.takeBytesToSend()
        #expect(records.count > text.count && records.firstRange(of: text) == nil)
        records[10] ^= 1
        let (bytes, failure) = decrypt(records, with: b)
        #expect(bytes.isEmpty && failure != nil)
    }

    @Test func recordsAreReadRegardlessOfChunking() throws {
        let (a, b) = try makeConnectedSessions()
        for byte in [1, 2, 3] as [UInt8] { try [byte, byte].withUnsafeBytes { try a.encrypt($0) } }
        #expect(a.takeBytesToSend().flatMap { decrypt([$0], with: b).bytes } == [1, 1, 2, 2, 3, 3])
    }
}
