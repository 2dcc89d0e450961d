import ApusPrimitives
import Foundation
import Synchronization

/// The faults applied to frames from one host to another.
struct LinkConditions: Hashable, Sendable {
    var isCut = false
    /// Whether a firewall rejects packets on the receiver's behalf. See `FirewallRejection`.
    var isRejecting = false
    /// Whether a firewall drops TCP segments but lets UDP datagrams pass.
    var dropsTCP = false
    /// The probability of dropping a frame, from 0 to 1. A frame can be a segment of up to 64 KiB.
    var loss = 0.0
    var delay = Duration.zero
    /// The maximum random delay added to `delay`, which can reorder frames.
    var jitter = Duration.zero
    /// The probability of duplicating a frame, from 0 to 1.
    var duplication = 0.0

    static let cut = LinkConditions(isCut: true)
    static let rejecting = LinkConditions(isRejecting: true)
    static let tcpBlocked = LinkConditions(dropsTCP: true)
}

/// A user-space Ethernet switch that drops, delays, duplicates and reorders frames. It replaces `netem`, which many
/// kernels lack.
///
/// The last byte of a frame's destination address selects the port, and broadcast frames go to all other ports. A
/// dedicated thread reads all ports until `close()` is called.
final class VirtualSwitch: Sendable {
    private let ports: [PacketSocket]
    private let state: Mutex<State>

    fileprivate struct State {
        /// The conditions of each link, indexed by sender and then by receiver.
        var links: [[LinkConditions]]
        var random: SeededGenerator
        var isClosed = false
    }

    /// The maximum number of delayed frames. Further frames are dropped, as in a switch with a full buffer.
    private static let capacity = 50_000

    init(_ ports: [PacketSocket], seed: UInt64) {
        self.ports = ports
        let row = [LinkConditions](repeating: LinkConditions(), count: ports.count)
        state = Mutex(
            State(links: [[LinkConditions]](repeating: row, count: ports.count), random: SeededGenerator(seed: seed)))
        let thread = Thread { [self] in
            run()
            for port in ports { port.close() }
        }
        thread.name = "switch"
        thread.start()
    }

    func set(_ conditions: LinkConditions, from sender: Int, to receiver: Int) {
        state.withLock { $0.links[sender][receiver] = conditions }
    }

    func setAll(_ conditions: LinkConditions) {
        state.withLock { state in
            for sender in state.links.indices {
                for receiver in state.links.indices { state.links[sender][receiver] = conditions }
            }
        }
    }

    func close() { state.withLock { $0.isClosed = true } }

    // MARK: Forwarding thread

    private struct DelayedFrame {
        var due: ContinuousClock.Instant
        var receiver: Int
        var frame: [UInt8]
    }

    private func run() {
        var waiting: [DelayedFrame] = []
        var buffer = [UInt8](repeating: 0, count: PacketSocket.frameBytes)
        var polled = ports.map { pollfd(fd: $0.descriptor, events: Int16(POLLIN), revents: 0) }
        while !state.withLock({ $0.isClosed }) {
            // This timeout keeps idle polling cheap, and still lets `close()` take effect promptly.
            var timeout = Duration.milliseconds(50)
            if let next = waiting.first { timeout = min(timeout, max(.zero, next.due - .now)) }
            let milliseconds = Int32((timeout + .microseconds(999)) / .milliseconds(1))
            guard poll(&polled, nfds_t(polled.count), milliseconds) >= 0 || errno == EINTR else { return }
            for sender in ports.indices where polled[sender].revents != 0 {
                // Read a few frames per port for fairness. An error means that the interface is down, and reading
                // resumes when it is up again.
                for _ in 0..<16 {
                    let count = recv(ports[sender].descriptor, &buffer, buffer.count, Int32(MSG_DONTWAIT))
                    guard count > PacketSocket.headerBytes + 12 else { break }
                    forward(buffer[..<count], from: sender, waiting: &waiting)
                }
            }
            let now = ContinuousClock.now
            let due = waiting.prefix { $0.due <= now }.count
            for delayed in waiting[..<due] { send(delayed.frame[...], to: delayed.receiver) }
            waiting.removeFirst(due)
        }
    }

    private func forward(_ frame: ArraySlice<UInt8>, from sender: Int, waiting: inout [DelayedFrame]) {
        let address = frame[
            frame.startIndex + PacketSocket.headerBytes..<frame.startIndex + PacketSocket.headerBytes + 6]
        let isMulticast = address.first.map { $0 & 1 == 1 } ?? false
        for receiver in ports.indices where receiver != sender {
            guard isMulticast || address.last == UInt8(receiver + 1) else { continue }
            if state.withLock({ $0.links[sender][receiver].isRejecting }), FirewallRejection.isIPv4(frame) {
                if let response = FirewallRejection.reply(to: frame) { send(response[...], to: sender) }
                continue
            }
            if state.withLock({ $0.links[sender][receiver].dropsTCP }), FirewallRejection.isTCP(frame) {
                continue
            }
            for delay in state.withLock({ $0.deliveryDelays(from: sender, to: receiver) }) {
                if delay == .zero {
                    send(frame, to: receiver)
                } else if waiting.count < Self.capacity {
                    let due = ContinuousClock.now + delay
                    let index = waiting.lastIndex { $0.due <= due }.map { $0 + 1 } ?? 0
                    waiting.insert(DelayedFrame(due: due, receiver: receiver, frame: Array(frame)), at: index)
                }
            }
        }
    }

    /// Sends a frame to a port. If the interface is down or its buffer is full, the frame is dropped, as on a real
    /// network.
    private func send(_ frame: ArraySlice<UInt8>, to receiver: Int) {
        _ = frame.withUnsafeBytes {
            Glibc.send(ports[receiver].descriptor, $0.baseAddress, $0.count, Int32(MSG_DONTWAIT))
        }
    }
}

extension VirtualSwitch.State {
    /// Returns the delay of each copy of a frame to deliver. An empty array means that the frame is dropped.
    fileprivate mutating func deliveryDelays(from sender: Int, to receiver: Int) -> [Duration] {
        let conditions = links[sender][receiver]
        if conditions == LinkConditions() { return [.zero] }
        guard !conditions.isCut, Double.random(in: 0..<1, using: &random) >= conditions.loss else { return [] }
        let copies = Double.random(in: 0..<1, using: &random) < conditions.duplication ? 2 : 1
        return (0..<copies).map { _ in conditions.delay + conditions.jitter * Double.random(in: 0..<1, using: &random) }
    }
}
