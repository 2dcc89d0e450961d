import ApusEventLoop
import ApusPrimitives
import Glibc

/// One end of a simulated TCP connection, including the kernel's behavior: the handshake, ordered segments, FIN, RST,
/// and retransmission after a partition.
///
/// The states are connecting -> established -> closed. Data arrives in order, unless either end is gone. The kernel
/// buffers all data that the process does not read.
final class VirtualStream: ByteStream {
    private struct Segment {
        var bytes: [UInt8]
        /// Whether the segment carries the FIN, which ends the stream.
        var isLast = false

        /// A hash of the segment's bytes. The hash goes into the simulation's trace, which detects if two runs of the
        /// same seed send different data.
        var digest: UInt64 {
            bytes.withUnsafeBytes { raw in
                var hash = UInt64(raw.count)
                var offset = 0
                while offset + 8 <= raw.count {
                    hash = (hash ^ raw.loadUnaligned(fromByteOffset: offset, as: UInt64.self)) &* 0x9E37_79B9_7F4A_7C15
                    hash ^= hash >> 32
                    offset += 8
                }
                while offset < raw.count {
                    hash = (hash ^ UInt64(raw[offset])) &* 0x0000_0100_0000_01B3
                    offset += 1
                }
                return hash & 0xFFFF_FFFF
            }
        }
    }

    /// The index of the remote machine.
    let remote: Int
    private let node: Int
    private let process: VirtualProcess
    private let network: VirtualNetwork
    private var delegate: (any ByteStreamDelegate)?
    private var other: VirtualStream?
    private var isConnected: Bool
    private var isOpen = true
    private var hasSentLast = false
    /// Whether the connection was reset. The process may not have been notified yet.
    private var isBroken = false
    /// Whether the process that owned this end has exited.
    private var isAbandoned = false
    /// Whether the socket is closed, but the kernel still has to send segments that a partition is blocking.
    private var isLingering = false
    private var lastArrival = Instant.zero
    /// The sent segments that wait for a partition to heal.
    private var held: [Segment] = []
    private(set) var queuedBytes = 0
    /// The segments written before the connection was established.
    private var writtenBeforeConnect: [Segment] = []
    /// The received segments that the process has not read yet.
    private var unread: [Segment] = []
    private var isReading = false

    /// Creates one end of a connection.
    /// - Parameter dialler: The end that opened the connection, if this is the accepting end.
    init(
        on node: Int, to remote: Int, process: VirtualProcess, network: VirtualNetwork, dialler: VirtualStream? = nil
    ) {
        self.node = node
        self.remote = remote
        self.process = process
        self.network = network
        other = dialler
        isConnected = dialler != nil
    }

    // MARK: ByteStream

    func setDelegate(_ delegate: any ByteStreamDelegate) { self.delegate = delegate }

    func setReading(_ isWanted: Bool) {
        isReading = isWanted
        guard isWanted, !unread.isEmpty else { return }
        process.enqueueOnSimulationThread { [self] in deliverUnreadSegments() }
    }

    func write(_ bytes: [UInt8]) { if !bytes.isEmpty { send(Segment(bytes: bytes)) } }

    func finishWriting() { send(Segment(bytes: [], isLast: true)) }

    func close() {
        guard isOpen else { return }
        if isConnected { finishWriting() } else { network.counters.connectionsGivenUp += 1 }
        closeSocket()
    }

    private func closeSocket() {
        guard isOpen else { return }
        isOpen = false
        delegate = nil
        writtenBeforeConnect = []
        unread = []
        queuedBytes = 0
        isLingering = !held.isEmpty && !isBroken
        if !isLingering { removeFromHost() }
    }

    private func removeFromHost() {
        isLingering = false
        held = []
        network.remove(self, on: node)
    }

    /// Closes the socket and reports an error to the delegate. Must be called on the event loop of the process that
    /// owns the socket.
    func fail(errorCode code: Int32, operation: String) {
        guard isOpen else { return }
        let delegate = delegate
        closeSocket()
        delegate?.didFail(SystemError(operation: operation, code: code))
    }

    // MARK: Connecting

    /// Sends the SYN. The handshake takes one round trip, or never completes if a packet is lost.
    func dial() {
        network.add(self, on: node)
        network.counters.connections += 1
        let arrival = network.timeline.now + network.drawLatency(from: node, to: remote)
        guard !network.isRefusing(from: node, to: remote) else {
            network.timeline.schedule(.connect, for: process, at: arrival) { [self] in handleConnectionRefused() }
            return
        }
        guard network.drawWhetherPacketArrives(from: node, to: remote) else { return }
        network.timeline.schedule(.connect, for: nil, node: remote, at: arrival) { [self] in handleSYNArrival() }
    }

    private func handleConnectionRefused() {
        guard isOpen, !isConnected else { return }
        network.counters.connectionsRefused += 1
        fail(errorCode: ECONNREFUSED, operation: "connect")
    }

    /// Handles the SYN on the remote machine, which accepts or refuses the connection.
    private func handleSYNArrival() {
        guard isOpen, network.host(remote).isPowered, network.drawWhetherPacketArrives(from: remote, to: node) else {
            return
        }
        let arrival = network.timeline.now + network.drawLatency(from: remote, to: node)
        let accepted = network.host(remote).port?.accept(from: self, onRemoteNode: node) { $0.lastArrival = arrival }
        network.timeline.schedule(.connect, for: process, at: arrival) { [self] in
            guard isOpen else {
                accepted?.reset()
                return
            }
            guard let accepted else { return handleConnectionRefused() }
            other = accepted
            isConnected = true
            let segments = writtenBeforeConnect
            writtenBeforeConnect = []
            delegate?.didConnect()
            for segment in segments { send(segment) }
        }
    }

    // MARK: Sending

    private func send(_ segment: Segment) {
        guard isOpen, !hasSentLast, !isBroken else { return }
        guard isConnected else { return writtenBeforeConnect.append(segment) }
        hasSentLast = segment.isLast
        if network.isRefusing(from: node, to: remote) { return reset(after: .microseconds(100)) }
        guard network.canDeliver(from: node, to: remote), held.isEmpty, fitsPath(segment) else {
            network.counters.segmentsHeld += 1
            held.append(segment)
            queuedBytes += segment.bytes.count
            return
        }
        transmit(segment)
    }

    private func fitsPath(_ segment: Segment) -> Bool {
        network.carriesPacket(ofBytes: segment.bytes.count, from: node, to: remote)
    }

    private func transmit(_ segment: Segment) {
        guard let other else { return }
        network.counters.segments += 1
        network.counters.segmentBytes += segment.bytes.count
        let delay =
            network.drawLatency(from: node, to: remote) + network.drawRetransmissionDelay(from: node, to: remote)
        lastArrival = max(network.timeline.now + delay, lastArrival + .nanoseconds(1))
        if let rate = network.streamBytesPerSecond { lastArrival = lastArrival + .seconds(segment.bytes.count) / rate }
        network.timeline.schedule(
            .segment, for: nil, node: remote, at: lastArrival, detail: segment.digest
        ) { [self] in other.handleSegment(segment, from: self) }
    }

    // MARK: Receiving

    private func handleSegment(_ segment: Segment, from sender: VirtualStream) {
        guard network.host(node).isPowered else { return }
        guard isOpen else {
            // The kernel responds to data for an unknown connection with a reset.
            if !segment.isLast, network.drawWhetherPacketArrives(from: node, to: remote) {
                sender.reset(after: .milliseconds(1))
            }
            return
        }
        process.deliverInput(.segment) { [self] in
            unread.append(segment)
            deliverUnreadSegments()
        }
    }

    private func deliverUnreadSegments() {
        while isOpen, isReading, !unread.isEmpty {
            let segment = unread.removeFirst()
            if !segment.bytes.isEmpty { segment.bytes.withUnsafeBytes { delegate?.didReceive($0) } }
            if segment.isLast { delegate?.remoteDidFinish() }
        }
    }

    // MARK: Failures

    /// Retransmits the segments that a partition blocked, after the partition has healed. The random backoff is at most
    /// `duration`, the time for which the partition lasted.
    func retransmitHeldSegments(afterPartitionOf duration: Duration) {
        guard isOpen || isLingering else { return }
        let wait = min(duration, .seconds(60)) * network.random.uniformFraction()
        // The remote process exited during the partition, so its kernel now resets the connection.
        if other?.isAbandoned == true { return reset(after: wait) }
        guard !held.isEmpty else { return }
        network.timeline.schedule(.segment, for: nil, node: node, at: network.timeline.now + wait) { [self] in
            guard isOpen || isLingering, network.canDeliver(from: node, to: remote) else { return }
            let segments = Array(held.prefix(while: fitsPath))
            held.removeFirst(segments.count)
            queuedBytes = held.reduce(0) { $0 + $1.bytes.count }
            for segment in segments { transmit(segment) }
            if isLingering, held.isEmpty { removeFromHost() }
        }
    }

    /// Simulates an RST that arrives after `delay`.
    func reset(after delay: Duration = .zero) {
        network.timeline.schedule(.segment, for: nil, node: node, at: network.timeline.now + delay) { [self] in
            if isLingering { return removeFromHost() }
            guard isOpen, !isBroken else { return }
            network.counters.connectionsReset += 1
            reportConnectionReset()
        }
    }

    /// Marks the connection as reset, and reports ECONNRESET to the process.
    private func reportConnectionReset() {
        guard isOpen, !isBroken else { return }
        isBroken = true
        network.remove(self, on: node)
        process.deliverInput(.segment) { [self] in fail(errorCode: ECONNRESET, operation: "keep a connection") }
    }

    /// Handles the exit of the process that owned this end. The kernel closes the connection, unless the machine has
    /// lost power.
    func handleProcessExit(isPowered: Bool) {
        isOpen = false
        isAbandoned = true
        delegate = nil
        unread = []
        isLingering = isPowered && !held.isEmpty && !isBroken
        // If the kernel still has segments to send, add this connection to the network again. The process exit has just
        // removed all connections of the process.
        if isLingering { network.add(self, on: node) } else { held = [] }
        guard isPowered, let other, network.canDeliver(from: node, to: remote) else { return }
        let arrival = network.timeline.now + network.drawLatency(from: node, to: remote)
        lastArrival = max(arrival, lastArrival + .nanoseconds(1))
        network.timeline.schedule(.segment, for: nil, node: remote, at: lastArrival) { other.reportConnectionReset() }
    }

    /// Resets the connection after `delay` if the remote end is still gone, as TCP keep-alive does after the remote
    /// machine loses power.
    func scheduleKeepAliveTimeout(after delay: Duration) {
        let remote = remote
        network.timeline.schedule(.segment, for: nil, node: node, at: network.timeline.now + delay) { [self] in
            if isOpen, !network.host(remote).isPowered || other?.isOpen != true { reset() }
        }
    }

    /// Schedules the reset that a rebooted machine sends when it receives a packet for a connection that it no longer
    /// knows.
    func scheduleResetAfterRemoteReboot() {
        guard other?.isOpen != true else { return }
        let wait = held.isEmpty ? Duration.seconds(30) : .seconds(1)
        reset(after: wait * network.random.uniformFraction())
    }
}
