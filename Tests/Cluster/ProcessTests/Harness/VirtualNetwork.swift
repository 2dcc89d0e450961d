import Foundation

@testable import ApusClientCommands

/// Hosts connected by a virtual switch. Each host is a network namespace with a veth link to the switch's namespace.
/// The machine's own interfaces are unaffected, and everything is removed when the test ends.
final class VirtualNetwork: Sendable {
    let hosts: [NetworkNamespace]
    private let switchNamespace: NetworkNamespace
    private let virtualSwitch: VirtualSwitch
    private let forwarders: [PortForwarder]
    private let supervisor: Supervisor

    /// - Parameter forwardedPorts: For each host, the loopback ports to make reachable from the test process under the
    ///   same numbers.
    init(forwardedPorts: [[UInt16]], seed: UInt64, _ supervisor: Supervisor) async throws {
        self.supervisor = supervisor
        let count = forwardedPorts.count
        // The process ID and the supervisor's directory make the names unique to this test.
        let namePrefix = "apus-\(getpid())-\(supervisor.directory.suffix(6).lowercased())"
        let names = ["\(namePrefix)-switch"] + (1...count).map { "\(namePrefix)-\($0)" }
        let namespaces = try await NetworkNamespace.make(names, supervisor)
        switchNamespace = namespaces[0]
        hosts = Array(namespaces.dropFirst())
        var cables: [String] = []
        for index in 0..<count {
            cables.append(
                "link add \(Self.port(index)) type veth peer name eth0 "
                    + "address 02:00:00:00:00:\(hexadecimal(index + 1)) netns \(hosts[index].name)")
            cables.append("link set \(Self.port(index)) up")
        }
        try await NetworkNamespace.configure(in: switchNamespace, cables, supervisor)
        for (index, host) in hosts.enumerated() {
            try await NetworkNamespace.configure(
                in: host,
                ["link set lo up", "address add \(Self.address(index))/24 dev eth0", "link set eth0 up"], supervisor)
        }
        let ports = try switchNamespace.runInside { try (0..<count).map { try PacketSocket(interface: Self.port($0)) } }
        virtualSwitch = VirtualSwitch(ports, seed: seed)
        var forwarders: [PortForwarder] = []
        for (host, ports) in zip(hosts, forwardedPorts) {
            for port in ports { forwarders.append(try PortForwarder(port: port, into: host)) }
        }
        self.forwarders = forwarders
    }

    func close() {
        virtualSwitch.close()
        for forwarder in forwarders { forwarder.close() }
    }

    static func address(_ index: Int) -> String { "10.98.76.\(index + 1)" }
    private static func port(_ index: Int) -> String { "port\(index + 1)" }

    // MARK: Faults

    /// Blocks frames from `sender` to `receiver`, but not in the opposite direction.
    func cutOneWay(_ sender: Int, _ receiver: Int) { virtualSwitch.set(.cut, from: sender, to: receiver) }

    func cut(_ one: Int, _ other: Int, by conditions: LinkConditions = .cut) {
        virtualSwitch.set(conditions, from: one, to: other)
        virtualSwitch.set(conditions, from: other, to: one)
    }

    /// Partitions the hosts in `side` from all other hosts.
    func isolate(_ side: [Int], by conditions: LinkConditions = .cut) {
        for one in side {
            for other in hosts.indices where !side.contains(other) {
                virtualSwitch.set(conditions, from: one, to: other)
                virtualSwitch.set(conditions, from: other, to: one)
            }
        }
    }

    func setAll(_ conditions: LinkConditions) { virtualSwitch.setAll(conditions) }
    func heal() { virtualSwitch.setAll(LinkConditions()) }

    /// Simulates unplugging a host's cable, so that its interface loses its carrier.
    func unplug(_ index: Int) async throws {
        try await NetworkNamespace.configure(in: switchNamespace, ["link set \(Self.port(index)) down"], supervisor)
    }

    func plug(_ index: Int) async throws {
        try await NetworkNamespace.configure(in: switchNamespace, ["link set \(Self.port(index)) up"], supervisor)
    }
}

private func hexadecimal(_ number: Int) -> String {
    let digits = String(number, radix: 16)
    return digits.count == 1 ? "0" + digits : digits
}
