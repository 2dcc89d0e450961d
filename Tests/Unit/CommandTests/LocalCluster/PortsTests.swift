import Foundation
import Testing

@testable import ApusClientCommands

/// Detecting free ports, identifying the process that holds a port, and assigning ports to nodes.
struct PortsTests {
    /// A socket bound to an ephemeral port, which is closed on deinitialization.
    private final class BoundSocket {
        let descriptor: Int32
        let port: UInt16

        init(_ kind: __socket_type) throws {
            descriptor = socket(AF_INET, Int32(kind.rawValue), 0)
            var address = Ports.loopbackAddress(port: 0)
            var size = socklen_t(MemoryLayout<sockaddr_in>.size)
            let descriptor = descriptor
            try withUnsafeMutablePointer(to: &address) { pointer in
                try pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) { address in
                    try #require(bind(descriptor, address, size) == 0)
                    try #require(kind != SOCK_STREAM || listen(descriptor, 1) == 0)
                    try #require(getsockname(descriptor, address, &size) == 0)
                }
            }
            port = UInt16(bigEndian: address.sin_port)
        }

        deinit { close(descriptor) }
    }

    @Test func portWithListenerIsInUseAndErrorNamesProcess() throws {
        let holder = try BoundSocket(SOCK_STREAM)
        #expect(!Ports.isFree(holder.port))
        #expect(Ports.describeProcess(listeningOn: holder.port)?.hasSuffix("(PID \(getpid()))") == true)
        let failure = #expect(throws: CommandFailure.self) { try requireFreePort(holder.port, forNodeNamed: "node-2") }
        let message = failure?.message ?? ""
        for part in ["port \(holder.port)", "node-2", "PID \(getpid())", "--ports auto"] {
            #expect(message.contains(part), "\(message)")
        }
        withExtendedLifetime(holder) {}
    }

    /// With this many sockets, the kernel's socket table does not fit into a single read.
    @Test func owningProcessIsFoundForEachOfManyPorts() throws {
        let holders = try (1...60).map { _ in try BoundSocket(SOCK_STREAM) }
        for holder in holders {
            #expect(Ports.describeProcess(listeningOn: holder.port)?.hasSuffix("(PID \(getpid()))") == true)
        }
        withExtendedLifetime(holders) {}
    }

    /// Another process may use some of these ports for TCP, but is unlikely to use all of them.
    @Test func portBoundForUDPIsFreeOnlyForTCP() throws {
        let holders = try (1...20).map { _ in try BoundSocket(SOCK_DGRAM) }
        #expect(holders.contains { Ports.isFree($0.port) && Ports.describeProcess(listeningOn: $0.port) == nil })
        for holder in holders { #expect(!Ports.isFree(holder.port, includingUDP: true)) }
        withExtendedLifetime(holders) {}
    }

    @Test func firstFreePortSkipsBoundAndReservedPorts() throws {
        let holder = try BoundSocket(SOCK_STREAM)
        let first = try #require(Ports.firstFreePort(from: holder.port))
        #expect(first > holder.port)
        let second = try #require(Ports.firstFreePort(from: holder.port, except: [first]))
        #expect(second > first)
        withExtendedLifetime(holder) {}
    }

    @Test(arguments: [
        ("auto", PortChoice.automatic), ("8100", .fixed(from: 8100)), ("80", nil), ("65535", nil), ("x", nil),
        ("", nil),
    ])
    func portChoiceArgumentIsParsedOrRejected(text: String, choice: PortChoice?) {
        #expect(PortChoice(argument: text) == choice)
    }

    @Test func fixedPortsAreConsecutiveAndFailIfInUse() throws {
        let holder = try BoundSocket(SOCK_STREAM)
        let choice = PortChoice.fixed(from: holder.port - 1)
        let failure = #expect(throws: CommandFailure.self) { try choice.httpPort(nodeNumber: 2, takenPorts: []) }
        #expect(failure?.message.contains("port \(holder.port) for node-2 is in use") == true)
        let automatic = try PortChoice.automatic.httpPort(nodeNumber: 2, takenPorts: [8000])
        #expect(automatic > 8000)
        withExtendedLifetime(holder) {}
    }
}
