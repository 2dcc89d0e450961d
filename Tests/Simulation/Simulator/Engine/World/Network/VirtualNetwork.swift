import ApusNodeCore
import ApusPrimitives
import Glibc

/// The simulated network of a world, which carries datagrams and TCP connections over a directed path between each pair
/// of machines.
///
/// A cut path drops all packets. Datagrams are lost. A connection keeps the unsent data and retransmits it when the
/// path heals, as TCP does, unless either end has closed the connection meanwhile. Acknowledgments use the reverse
/// path. If only the reverse path is cut, a connection still delivers data for 200 ms.
///
/// A path may also *refuse* packets: a firewall responds on behalf of the target machine, with "port unreachable" for
/// datagrams and a reset for connections.
///
/// A machine without a running process responds to datagrams with "port unreachable", and refuses connections. The
/// connections of a killed process close without a goodbye message. A machine without power sends nothing, and resets
/// unknown connections once it is back.
///
/// `@unchecked`: used only on the simulation thread.
package final class VirtualNetwork: @unchecked Sendable {
    /// How long a connection still delivers data when no acknowledgments return.
    static let unacknowledgedWindow = Duration.milliseconds(200)
    /// How long an idle connection to an unreachable machine stays open. Matches the TCP keep-alive of real links.
    static let keepAlive = Duration.seconds(60)
    /// The delay before the first retransmission of a lost segment.
    static let retransmission = Duration.milliseconds(200)
    /// The number of datagrams that the socket of a paused process buffers.
    static let receiveBuffer = 128
    /// The size of the largest packet that passes a path that drops large packets.
    static let smallPacketBytes = 1300

    let timeline: Timeline
    package internal(set) var counters = NetworkCounters()
    var random: SeededGenerator
    /// The bandwidth of each direction of a connection. Nil is unlimited.
    package var streamBytesPerSecond: Int?
    /// Called with each datagram that is sent and not lost.
    var tap: ((_ bytes: [UInt8], _ from: Int, _ to: Int) -> Void)?
    private var settings: NetworkSettings
    private var hosts: [Host] = []
    /// The path between each pair of machines, at index `from * stride + to`.
    private var paths: [Path] = []
    private var stride = 0

    /// The state of a machine that is visible to the network.
    struct Host {
        var isPowered = true
        var process: VirtualProcess?
        var port: VirtualPort?
        var gossip: VirtualDatagramChannel?
        /// The connection endpoints that this machine's kernel holds.
        var connections: [VirtualStream] = []
    }

    init(timeline: Timeline, settings: NetworkSettings, seed: UInt64) {
        self.timeline = timeline
        self.settings = settings
        random = SeededGenerator(seed: seed)
    }

    // MARK: Machines

    func gossipAddress(_ node: Int) -> Address { address(ofNode: node, basePort: 20_000) }
    func peerAddress(_ node: Int) -> Address { address(ofNode: node, basePort: 30_000) }
    func httpAddress(_ node: Int) -> Address { address(ofNode: node, basePort: 40_000) }

    private func address(ofNode node: Int, basePort port: Int) -> Address {
        let machine = settings.topology.machine(ofNode: node)
        return Address(host: "10.0.\(machine / 250).\(machine % 250 + 1)", port: UInt16(port + node))
    }

    /// Adds a machine, whose index is the number of machines added before it.
    func addHost() {
        hosts.append(Host())
        guard hosts.count > stride else { return }
        let old = (paths, stride)
        stride = max(hosts.count, 2 * stride)
        paths = Array(repeating: Path(settings: settings.path), count: stride * stride)
        for from in 0..<old.1 {
            for to in 0..<old.1 { paths[from * stride + to] = old.0[from * old.1 + to] }
        }
    }

    /// Returns the index of the machine with this address, or nil if there is none. `basePort` is the gossip or peer
    /// port of machine 0.
    func hostIndex(of address: Address, basePort base: UInt16) -> Int? {
        guard address.port >= base, Int(address.port - base) < hosts.count else { return nil }
        return Int(address.port - base)
    }

    func host(_ node: Int) -> Host { hosts[node] }

    func attachProcess(_ process: VirtualProcess, toNode node: Int) { hosts[node].process = process }

    func listen(_ port: VirtualPort, on node: Int) { hosts[node].port = port }

    func stopListening(_ port: VirtualPort, on node: Int) {
        if hosts[node].port === port { hosts[node].port = nil }
    }

    func open(_ channel: VirtualDatagramChannel, on node: Int) { hosts[node].gossip = channel }

    func close(_ channel: VirtualDatagramChannel, on node: Int) {
        if hosts[node].gossip === channel { hosts[node].gossip = nil }
    }

    func add(_ connection: VirtualStream, on node: Int) { hosts[node].connections.append(connection) }

    func remove(_ connection: VirtualStream, on node: Int) {
        hosts[node].connections.removeAll { $0 === connection }
    }

    /// Removes the sockets of an exited process. The kernel closes the connections if the machine still has power.
    func removeSocketsOfExitedProcess(onNode node: Int, isPowered: Bool) {
        hosts[node].isPowered = isPowered
        // Abandon the connections first, so that a killed process cannot send anything more.
        let connections = hosts[node].connections
        hosts[node].connections = []
        for connection in connections { connection.handleProcessExit(isPowered: isPowered) }
        hosts[node].port = nil
        hosts[node].gossip?.close()
        hosts[node].process = nil
        guard !isPowered else { return }
        let others = hosts.indices.filter { $0 != node }.flatMap { hosts[$0].connections }
        for connection in others where connection.remote == node {
            connection.scheduleKeepAliveTimeout(after: Self.keepAlive)
        }
    }

    /// Powers a machine on. Connections that peers still hold from before the power loss are reset after a random
    /// delay.
    func powerOn(_ node: Int) {
        guard !hosts[node].isPowered else { return }
        hosts[node].isPowered = true
        for other in hosts.indices where other != node {
            for connection in hosts[other].connections where connection.remote == node {
                connection.scheduleResetAfterRemoteReboot()
            }
        }
    }

    // MARK: Paths

    /// Sets the behavior of one path. `from` and `to` are indexes in `World.nodes`.
    package func setPath(from: Int, to: Int, _ settings: PathSettings) { paths[from * stride + to].settings = settings }

    package func pathSettings(from: Int, to: Int) -> PathSettings { paths[from * stride + to].settings }

    /// Sets the behavior of all paths, including the paths of nodes that are added later.
    package func setAllPaths(_ settings: PathSettings) {
        self.settings.path = settings
        for index in paths.indices { paths[index].settings = settings }
    }

    /// Cuts the path from one node to another. The reverse path is unaffected.
    package func cutPath(from: Int, to: Int) {
        guard from != to, paths[from * stride + to].cutSince == nil else { return }
        let since = timeline.now
        paths[from * stride + to].cutSince = since
        // TCP keep-alive eventually resets even idle connections.
        timeline.schedule(after: Self.keepAlive) { [self] in
            guard paths[from * stride + to].cutSince == since else { return }
            for connection in hosts[from].connections where connection.remote == to { connection.reset() }
            for connection in hosts[to].connections where connection.remote == from { connection.reset() }
        }
    }

    package func healPath(from: Int, to: Int) {
        guard let since = paths[from * stride + to].cutSince else { return }
        paths[from * stride + to].cutSince = nil
        let length = timeline.now - since
        for connection in hosts[from].connections where connection.remote == to {
            connection.retransmitHeldSegments(afterPartitionOf: length)
        }
        for connection in hosts[to].connections where connection.remote == from {
            connection.retransmitHeldSegments(afterPartitionOf: length)
        }
    }

    /// Cuts every path between nodes of different groups. A node that is in no group is isolated.
    package func partition(_ groups: [[Int]]) {
        for from in hosts.indices {
            for to in hosts.indices
            where from != to && !groups.contains(where: { $0.contains(from) && $0.contains(to) }) {
                cutPath(from: from, to: to)
            }
        }
    }

    package func setRefusing(_ isRefusing: Bool, from: Int, to: Int) {
        paths[from * stride + to].isRefusing = isRefusing
    }

    /// Makes a path drop large packets, or carry them again. A large write blocks all later data of its connection.
    package func setDropsLargePackets(_ isDropping: Bool, from: Int, to: Int) {
        let since = paths[from * stride + to].dropsLargePacketsSince
        paths[from * stride + to].dropsLargePacketsSince = isDropping ? since ?? timeline.now : nil
        guard !isDropping, let since else { return }
        for connection in hosts[from].connections where connection.remote == to {
            connection.retransmitHeldSegments(afterPartitionOf: timeline.now - since)
        }
    }

    func carriesPacket(ofBytes count: Int, from: Int, to: Int) -> Bool {
        count <= Self.smallPacketBytes || paths[from * stride + to].dropsLargePacketsSince == nil
    }

    func isRefusing(from: Int, to: Int) -> Bool { paths[from * stride + to].isRefusing }

    package func isCut(from: Int, to: Int) -> Bool { paths[from * stride + to].cutSince != nil }

    /// Removes all cuts, limits on packet sizes, and firewall rules that refuse packets. Use `setAllPaths` to reset loss
    /// and latency.
    package func healAll() {
        for from in hosts.indices {
            for to in hosts.indices {
                healPath(from: from, to: to)
                setRefusing(false, from: from, to: to)
                setDropsLargePackets(false, from: from, to: to)
            }
        }
    }

    /// Resets every connection between two nodes, whichever node opened it, as a middlebox might.
    package func resetConnections(between firstNode: Int, and secondNode: Int) {
        for connection in hosts[firstNode].connections where connection.remote == secondNode { connection.reset() }
        for connection in hosts[secondNode].connections where connection.remote == firstNode { connection.reset() }
    }

    /// Returns whether a TCP connection can currently deliver data from one machine to the other.
    func canDeliver(from: Int, to: Int) -> Bool {
        guard !isCut(from: from, to: to), hosts[to].isPowered else { return false }
        guard let since = paths[to * stride + from].cutSince else { return true }
        return timeline.now - since < Self.unacknowledgedWindow
    }

    func drawLatency(from: Int, to: Int) -> Duration {
        let path = paths[from * stride + to].settings
        if from == to { return .microseconds(20) }
        return path.latency + random.drawExponential(mean: path.jitter)
    }

    /// Returns the random extra delay that packet loss and retransmissions add to a segment.
    func drawRetransmissionDelay(from: Int, to: Int) -> Duration {
        let loss = paths[from * stride + to].settings.loss
        guard loss > 0 else { return .zero }
        var delay = Duration.zero
        var wait = Self.retransmission
        while random.drawBool(probability: loss), wait < .seconds(60) {
            delay += wait
            wait = wait * 2
            counters.segmentsDelayed += 1
        }
        return delay
    }

    /// Randomly decides whether a single packet arrives, taking partitions, firewalls and packet loss into account.
    /// Used for packets that are not retransmitted.
    func drawWhetherPacketArrives(from: Int, to: Int, isDatagram: Bool = false) -> Bool {
        let path = paths[from * stride + to]
        let firewall = isDatagram ? path.settings.passesDatagrams : nil
        return firewall ?? (path.cutSince == nil && !path.isRefusing)
            && !random.drawBool(probability: path.settings.loss)
    }

    // MARK: Datagrams

    func send(_ bytes: [UInt8], from node: Int, to address: Address) {
        counters.datagrams += 1
        counters.datagramBytes += bytes.count
        if let target = hostIndex(of: address, basePort: 20_000), isRefusing(from: node, to: target) {
            counters.datagramsDropped += 1
            return sendPortUnreachable(to: node, from: target)
        }
        guard let target = hostIndex(of: address, basePort: 20_000),
            carriesPacket(ofBytes: bytes.count, from: node, to: target),
            drawWhetherPacketArrives(from: node, to: target, isDatagram: true)
        else {
            counters.datagramsDropped += 1
            return
        }
        tap?(bytes, node, target)
        let path = paths[node * stride + target].settings
        var copies = 1
        if random.drawBool(probability: path.duplication) {
            copies = 2
            counters.datagramsDuplicated += 1
        }
        for _ in 0..<copies {
            var delay = drawLatency(from: node, to: target)
            if random.drawBool(probability: path.reordering) {
                delay += .nanoseconds(Int64(random.next() % 10_000_000))
                counters.datagramsReordered += 1
            }
            timeline.schedule(
                .datagram, for: nil, node: target, at: timeline.now + delay,
                detail: UInt64(truncatingIfNeeded: bytes.count)
            ) { [self] in deliverDatagram(bytes, fromNode: node, toNode: target) }
        }
    }

    /// Delivers an attacker's datagram with the spoofed source address of `node`. Sends no "port unreachable" if the
    /// port is closed.
    func injectSpoofedDatagram(_ bytes: [UInt8], fromNode node: Int, toNode target: Int) {
        if hosts[target].gossip != nil { deliverDatagram(bytes, fromNode: node, toNode: target) }
    }

    private func deliverDatagram(_ bytes: [UInt8], fromNode node: Int, toNode target: Int) {
        guard hosts[target].isPowered else { return }
        guard let process = hosts[target].process, let channel = hosts[target].gossip else {
            return replyFromClosedPort(toNode: node, fromNode: target)
        }
        guard process.parkedDatagrams < Self.receiveBuffer else {
            counters.datagramsDropped += 1
            return
        }
        process.deliverInput(.datagram) { channel.receive(bytes[...], self.gossipAddress(node)) }
    }

    /// Responds to a datagram for a closed port with an ICMP "port unreachable", which may itself be lost.
    private func replyFromClosedPort(toNode node: Int, fromNode target: Int) {
        if drawWhetherPacketArrives(from: target, to: node) { sendPortUnreachable(to: node, from: target) }
    }

    private func sendPortUnreachable(to node: Int, from target: Int) {
        guard let process = hosts[node].process else { return }
        counters.unreachables += 1
        timeline.schedule(
            .unreachable, for: process, at: timeline.now + drawLatency(from: target, to: node)
        ) { [self] in hosts[node].gossip?.unreachable(self.gossipAddress(target)) }
    }
}

/// The gossip socket of one process. `@unchecked`: used only on the simulation thread.
final class VirtualDatagramChannel: DatagramChannel, @unchecked Sendable {
    private let network: VirtualNetwork
    private let node: Int
    let receive: @Sendable (ArraySlice<UInt8>, Address) -> Void
    let unreachable: @Sendable (Address) -> Void
    private var isClosed = false

    init(
        _ process: VirtualProcess, on node: Int, network: VirtualNetwork,
        receive: @escaping @Sendable (ArraySlice<UInt8>, Address) -> Void,
        unreachable: @escaping @Sendable (Address) -> Void
    ) {
        self.node = node
        self.network = network
        self.receive = receive
        self.unreachable = unreachable
        // A dying process must not open a socket.
        isClosed = !process.isAlive
        if !isClosed { network.open(self, on: node) }
    }

    func send(_ bytes: [UInt8], to address: Address) {
        if !isClosed { network.send(bytes, from: node, to: address) }
    }

    /// Closes the socket. The network also calls this method when the process exits.
    func close() {
        isClosed = true
        network.close(self, on: node)
    }
}
