import ApusEventLoop
import ApusPrimitives
import Glibc
import Testing

@testable import ApusSecurity

/// Tests the `ByteStream` contract. The tests also run on plain TCP, which ensures that they require no more than TCP
/// provides.
@Suite(.serialized) struct StreamTests {
    enum Kind: CaseIterable {
        case tcp, plain, encrypted
        /// Encrypted, with a key update after every three records.
        case rekeying

        func makeNetwork(_ fixture: NetworkFixture) -> any StreamNetwork {
            switch self {
            case .tcp: fixture.tcp
            case .plain: fixture.makeSecureNetwork(TestPolicy(acceptsPlain: true))
            case .encrypted: fixture.makeSecureNetwork(TestPolicy(.random()))
            case .rekeying:
                SecureNetwork(
                    TLSSharedKeyRole(TestPolicy(.random()), recordsPerKey: 3), over: fixture.tcp,
                    scheduler: fixture.loop)
            }
        }

        func makeConnectedPair(_ fixture: NetworkFixture) async throws -> (
            dialler: StreamEndpoint, acceptor: StreamEndpoint
        ) {
            let network = makeNetwork(fixture)
            return try await fixture.connect(try await fixture.listen(on: network), on: network)
        }
    }

    @Test(arguments: Kind.allCases) func largeFramesTransferInBothDirectionsAtOnce(kind: Kind) async throws {
        try await NetworkFixture.with { fixture in
            let (a, b) = try await kind.makeConnectedPair(fixture)
            let frame = makeTestBytes(8 << 20)
            await fixture.run {
                for end in [a, b] {
                    end.write(frame)
                    end.write([7])
                    #expect((end.stream?.queuedBytes ?? 0) > 0)
                    end.read(true)
                }
            }
            #expect(await fixture.waitFor { [a, b].allSatisfy { $0.bytes.count > frame.count && $0.drains > 0 } })
            let isSame = await fixture.run { [a, b].allSatisfy { $0.bytes == frame + [7] } }
            #expect(isSame)
        }
    }

    @Test(arguments: Kind.allCases) func pausingReaderReceivesAllBytesBeforeEndOfStream(kind: Kind) async throws {
        try await NetworkFixture.with { fixture in
            let (a, b) = try await kind.makeConnectedPair(fixture)
            let bytes = makeTestBytes(1 << 20)
            await fixture.run {
                b.pausesAfterRead = true
                a.write(bytes)
                a.withStream { $0.finishWriting() }
            }
            let hasEnded = await fixture.waitFor {
                if !b.hasEnded { b.read(true) }
                return b.hasEnded
            }
            #expect(hasEnded)
            let isSame = await fixture.run { b.bytes == bytes }
            #expect(isSame)
        }
    }

    @Test(arguments: Kind.allCases, [true, false])
    func halfClosedStreamStillReceives(kind: Kind, diallerFirst: Bool) async throws {
        try await NetworkFixture.with { fixture in
            let (a, b) = try await kind.makeConnectedPair(fixture)
            let (first, second) = diallerFirst ? (a, b) : (b, a)
            await fixture.run {
                // On a plaintext link, the dialer must send first.
                a.write([0])
                first.withStream { $0.finishWriting() }
                first.write([9])
                first.read(true)
                second.read(true)
            }
            #expect(await fixture.waitFor { second.hasEnded })
            let response = makeTestBytes(600_000)
            await fixture.run {
                second.write(response)
                second.withStream { $0.finishWriting() }
            }
            #expect(await fixture.waitFor { first.hasEnded })
            let isSame = await fixture.run {
                diallerFirst ? a.bytes == response && b.bytes == [0] : a.bytes.isEmpty && b.bytes == [0] + response
            }
            #expect(isSame)
        }
    }

    @Test(arguments: Kind.allCases) func writesBeforeConnectAreBuffered(kind: Kind) async throws {
        try await NetworkFixture.with { fixture in
            let network = kind.makeNetwork(fixture)
            let address = try await fixture.listen(on: network)
            await fixture.run {
                let end = StreamEndpoint()
                end.stream = network.connect(to: address, delegate: end)
                end.write([0, 1, 2])
                end.withStream { $0.finishWriting() }
            }
            try #require(await fixture.waitFor { !fixture.accepted.isEmpty })
            await fixture.run { fixture.accepted[0].read(true) }
            #expect(await fixture.waitFor { fixture.accepted[0].hasEnded && fixture.accepted[0].bytes == [0, 1, 2] })
        }
    }

    @Test(arguments: Kind.allCases) func abruptCloseIsReportedAsEndOfStream(kind: Kind) async throws {
        try await NetworkFixture.with { fixture in
            let (a, b) = try await kind.makeConnectedPair(fixture)
            await fixture.run {
                a.write([0, 1])
                a.withStream { $0.close() }
                b.read(true)
            }
            #expect(await fixture.waitFor { b.hasEnded && b.bytes == [0, 1] && b.failure == nil && a.failure == nil })
        }
    }

    @Test(arguments: Kind.allCases) func connectingToClosedPortIsRefused(kind: Kind) async throws {
        try await NetworkFixture.with { fixture in
            // The socket is bound, so that no other test gets the port, but does not listen.
            let socket = Glibc.socket(AF_INET, Int32(SOCK_STREAM.rawValue), 0)
            defer { close(socket) }
            var name = sockaddr_in()
            name.sin_family = sa_family_t(AF_INET)
            name.sin_addr.s_addr = UInt32(0x7F00_0001).bigEndian
            var size = socklen_t(MemoryLayout<sockaddr_in>.size)
            let isBound = withUnsafeMutablePointer(to: &name) {
                $0.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                    bind(socket, $0, size) == 0 && getsockname(socket, $0, &size) == 0
                }
            }
            try #require(isBound)
            let address = Address(host: "127.0.0.1", port: UInt16(bigEndian: name.sin_port))
            let end = await fixture.dial(address, on: kind.makeNetwork(fixture))
            #expect(await fixture.waitFor { end.failure?.isConnectionRefused == true && !end.isConnected })
        }
    }
}
