import ApusEventLoop
import ApusPrimitives
import Glibc
import Testing

@testable import ApusSecurity

@Suite(.serialized) struct SharedKeyTests {
    let key = ClusterKey.random()
    let other = ClusterKey.random()

    /// Dials, says something, and waits until the acceptor has given up.
    private func refusal(_ dialler: TestPolicy, _ acceptor: TestPolicy) async throws {
        try await Bench.with { bench in
            let address = try await bench.listen(on: bench.network(acceptor))
            let end = await bench.dial(address, on: bench.network(dialler))
            await bench.run { end.write([0, 1]) }
            #expect(await bench.sees { bench.accepted.first?.failure != nil })
            #expect(await bench.sees { dialler.dialled == nil || (end.failure?.code == EPROTO && !end.isConnected) })
        }
    }

    @Test(arguments: [true, false]) func anUnknownKeyIsNamedByBothSides(acceptorHasOne: Bool) async throws {
        let dialler = TestPolicy(key)
        let acceptor = acceptorHasOne ? TestPolicy(other) : TestPolicy(acceptsPlain: true)
        try await refusal(dialler, acceptor)
        #expect(acceptor.refusals == [.unknownKey(key.id)])
        guard case .handshakeFailed(key.id, _)? = dialler.refusals.first else { return #expect(Bool(false)) }
    }

    @Test func theRightIdWithAnotherKeyIsRefused() async throws {
        let (dialler, acceptor) = (TestPolicy(key), TestPolicy())
        acceptor.accepted[key.id] = other
        try await refusal(dialler, acceptor)
        #expect(acceptor.refusals == [.unproven("binder does not verify")])
        #expect(dialler.refusals.count == 1)
    }

    @Test func noKeyIsRefusedWhereOneIsNeeded() async throws {
        let acceptor = TestPolicy(key)
        try await refusal(TestPolicy(), acceptor)
        #expect(acceptor.refusals == [.plain])
    }

    @Test func whoClosesInTheHandshakeIsToldOf() async throws {
        try await Bench.with { bench in
            let policy = TestPolicy(key)
            let end = await bench.dial(try await bench.listen(on: bench.tcp), on: bench.network(policy))
            try #require(await bench.sees { !bench.accepted.isEmpty })
            await bench.run { bench.accepted[0].call { $0.close() } }
            #expect(
                await bench.sees { end.failure?.code == ECONNRESET && policy.refusals == [.closedInHandshake(key.id)] })
        }
    }

    @Test func bothEndsKnowTheKeyOfAConnection() async throws {
        try await Bench.with { bench in
            let (dialler, acceptor) = (TestPolicy(), TestPolicy(key, other, acceptsPlain: true))
            let (near, far) = (bench.network(dialler), bench.network(acceptor))
            let address = try await bench.listen(on: far)
            for next in [key, nil, other] {
                await bench.run { dialler.dialled = next }
                let (end, _) = try await bench.connect(address, on: near)
                await bench.run { end.write([0]) }
                let own = await bench.run { end.stream.flatMap { SecureNetwork.connectionInfo(of: $0) } }
                #expect(own == .init(key: next?.id, remote: address, isOutbound: true))
            }
            #expect(
                await bench.sees {
                    let theirs = bench.accepted.compactMap {
                        $0.stream.flatMap { SecureNetwork.connectionInfo(of: $0) }
                    }
                    return theirs.map(\.key) == [key.id, nil, other.id] && !theirs.contains(where: \.isOutbound)
                })
        }
    }

    // MARK: Records

    /// Two sessions whose handshake is done. The first takes a new key after each record.
    private func sessions() throws -> (TLSSession, TLSSession) {
        let role = TLSSharedKeyRole(TestPolicy(key), recordsPerKey: 1)
        let (a, b) = (try #require(try role.dial(Address(host: "127.0.0.1", port: 1))), try role.accept())
        var (bytes, isComplete) = ([UInt8](), false)
        for session in [a, b, a, b] {
            isComplete = try bytes.withUnsafeBytes {
                var rest = $0
                return try session.continueHandshake(&rest)
            }
            bytes = session.takeOutput()
        }
        try #require(isComplete)
        return (a, b)
    }

    /// - Returns: what is read of `records`, and why that has failed.
    private func read(_ records: [UInt8], by session: TLSSession) -> (bytes: [UInt8], failure: String?) {
        var plain = [UInt8](repeating: 0, count: 1 << 20)
        let (count, stop) = records.withUnsafeBytes { lent in
            var rest = lent
            return plain.withUnsafeMutableBytes { session.read(&rest, into: $0) }
        }
        guard case .failed(let failure) = stop else { return (Array(plain[..<count]), nil) }
        return (Array(plain[..<count]), failure.description)
    }

    @Test(arguments: [16, 17]) func keyUpdatesInARowAreBounded(updates: Int) throws {
        let (a, b) = try sessions()
        for _ in 0...updates { try [UInt8]([1]).withUnsafeBytes { try a.write($0) } }
        let (bytes, failure) = read(a.takeOutput(), by: b)
        #expect(bytes.count == 17)
        #expect(failure == (updates == 16 ? nil : "the peer sent more than 16 consecutive TLS key updates"))
    }

    @Test func recordsAreSecretAndAChangedOneIsRefused() throws {
        let (a, b) = try sessions()
        let text = Array("a payload that nobody may read".utf8)
        try text.withUnsafeBytes { try a.write($0) }
        var records = a.takeOutput()
        #expect(records.count > text.count && records.firstRange(of: text) == nil)
        records[10] ^= 1
        let (bytes, failure) = read(records, by: b)
        #expect(bytes.isEmpty && failure != nil)
    }

    @Test func recordsAreReadHoweverTheyAreCut() throws {
        let (a, b) = try sessions()
        for byte in [1, 2, 3] as [UInt8] { try [byte, byte].withUnsafeBytes { try a.write($0) } }
        #expect(a.takeOutput().flatMap { read([$0], by: b).bytes } == [1, 1, 2, 2, 3, 3])
    }
}
