import ApusEventLoop
import ApusPrimitives
import Glibc
import Testing

@testable import ApusSecurity

/// What `ByteStream` promises. TCP is among the kinds, so that the tests ask for nothing else.
@Suite(.serialized) struct StreamTests {
    enum Kind: CaseIterable {
        case tcp, plain, sealed
        /// With a new key after every three records.
        case updating

        func network(_ bench: Bench) -> any StreamNetwork {
            switch self {
            case .tcp: bench.tcp
            case .plain: bench.network(TestPolicy(acceptsPlain: true))
            case .sealed: bench.network(TestPolicy(.random()))
            case .updating:
                SecureNetwork(
                    TLSSharedKeyRole(TestPolicy(.random()), recordsPerKey: 3), over: bench.tcp, scheduler: bench.loop)
            }
        }

        func pair(_ bench: Bench) async throws -> (dialler: End, acceptor: End) {
            let network = network(bench)
            return try await bench.connect(try await bench.listen(on: network), on: network)
        }
    }

    @Test(arguments: Kind.allCases) func largeFramesGoBothWaysAtOnce(kind: Kind) async throws {
        try await Bench.with { bench in
            let (a, b) = try await kind.pair(bench)
            let frame = sample(8 << 20)
            await bench.run {
                for end in [a, b] {
                    end.write(frame)
                    end.write([7])
                    #expect((end.stream?.queuedBytes ?? 0) > 0)
                    end.read(true)
                }
            }
            #expect(await bench.sees { [a, b].allSatisfy { $0.bytes.count > frame.count && $0.drains > 0 } })
            let isSame = await bench.run { [a, b].allSatisfy { $0.bytes == frame + [7] } }
            #expect(isSame)
        }
    }

    @Test(arguments: Kind.allCases) func aReaderThatPausesLosesNothingAndHearsTheEndLast(kind: Kind) async throws {
        try await Bench.with { bench in
            let (a, b) = try await kind.pair(bench)
            let bytes = sample(1 << 20)
            await bench.run {
                b.pauses = true
                a.write(bytes)
                a.call { $0.finishWriting() }
            }
            let hasEnded = await bench.sees {
                if !b.hasEnded { b.read(true) }
                return b.hasEnded
            }
            #expect(hasEnded)
            let isSame = await bench.run { b.bytes == bytes }
            #expect(isSame)
        }
    }

    @Test(arguments: Kind.allCases, [true, false])
    func whoHasFinishedStillReads(kind: Kind, diallerFirst: Bool) async throws {
        try await Bench.with { bench in
            let (a, b) = try await kind.pair(bench)
            let (first, second) = diallerFirst ? (a, b) : (b, a)
            await bench.run {
                // The dialler of a plain link speaks first.
                a.write([0])
                first.call { $0.finishWriting() }
                first.write([9])
                first.read(true)
                second.read(true)
            }
            #expect(await bench.sees { second.hasEnded })
            let answer = sample(600_000)
            await bench.run {
                second.write(answer)
                second.call { $0.finishWriting() }
            }
            #expect(await bench.sees { first.hasEnded })
            let isSame = await bench.run {
                diallerFirst ? a.bytes == answer && b.bytes == [0] : a.bytes.isEmpty && b.bytes == [0] + answer
            }
            #expect(isSame)
        }
    }

    @Test(arguments: Kind.allCases) func whatIsWrittenBeforeTheConnectionWaitsForIt(kind: Kind) async throws {
        try await Bench.with { bench in
            let network = kind.network(bench)
            let address = try await bench.listen(on: network)
            await bench.run {
                let end = End()
                end.stream = network.connect(to: address, delegate: end)
                end.write([0, 1, 2])
                end.call { $0.finishWriting() }
            }
            try #require(await bench.sees { !bench.accepted.isEmpty })
            await bench.run { bench.accepted[0].read(true) }
            #expect(await bench.sees { bench.accepted[0].hasEnded && bench.accepted[0].bytes == [0, 1, 2] })
        }
    }

    @Test(arguments: Kind.allCases) func aCloseWithoutAWordIsAnEnd(kind: Kind) async throws {
        try await Bench.with { bench in
            let (a, b) = try await kind.pair(bench)
            await bench.run {
                a.write([0, 1])
                a.call { $0.close() }
                b.read(true)
            }
            #expect(await bench.sees { b.hasEnded && b.bytes == [0, 1] && b.failure == nil && a.failure == nil })
        }
    }

    @Test(arguments: Kind.allCases) func aPortOfNobodyIsRefused(kind: Kind) async throws {
        try await Bench.with { bench in
            // A port that is bound and does not listen: nobody else gets it meanwhile.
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
            let end = await bench.dial(address, on: kind.network(bench))
            #expect(await bench.sees { end.failure?.isConnectionRefused == true && !end.isConnected })
        }
    }
}
