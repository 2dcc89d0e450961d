import ApusMembership
import ApusPrimitives
import ApusSecurity
import ApusWire

/// In a cluster with a key: somebody who has none sends datagrams, and an operator exchanges the key.
///
/// The stranger plays back what he has recorded at any later time, whole, cut or changed, and makes up datagrams of a node that
/// nobody has started. No node may ever hear of that one. Links are not sealed here: OpenSSL has random numbers of its own.
///
/// `@unchecked`: only touched by the world's thread.
final class KeyFaults: @unchecked Sendable {
    private static let forger = "forger"
    private static let recordedDatagrams = 512

    private let world: World
    private let eventLog: EventLog
    private var random: SeededGenerator
    private var recorded: [(bytes: [UInt8], from: Int, to: Int)] = []
    /// Steps of an exchange that are still to come: a node, and what its file has then.
    private var rotationSteps: [(node: SimulatedNode, keys: KeyRing)] = []

    init(_ world: World, eventLog: EventLog) {
        self.world = world
        self.eventLog = eventLog
        random = world.makeGenerator("locksmith")
        world.network.tap = { [unowned self] bytes, from, to in
            // Old ones stay, since they tell of generations that have ended.
            if recorded.count < Self.recordedDatagrams {
                if random.chance(10) { recorded.append((bytes, from, to)) }
            } else if random.chance(1) {
                recorded[Int.random(in: recorded.indices, using: &random)] = (bytes, from, to)
            }
        }
    }

    /// To be called some times a second.
    func injectAndCheck() -> Violation? {
        replayDatagram()
        forgeJoinMessage()
        if random.chance(10) { advanceKeyRotation() }
        for node in world.runningNodes {
            guard node.inspect({ $0.knownMembers.contains { $0.id.name.rawValue == Self.forger } }) == true else {
                continue
            }
            return Violation(
                .forgeryAccepted, "\(node.name) has heard a datagram that no key has sealed", at: world.now)
        }
        return nil
    }

    private func replayDatagram() {
        guard var datagram = recorded.randomElement(using: &random) else { return }
        let offset = Int.random(in: datagram.bytes.indices, using: &random)
        switch Int.random(in: 0..<4, using: &random) {
        case 0: datagram.bytes.removeSubrange(offset...)
        case 1: datagram.bytes[offset] ^= 1 << UInt8.random(in: 0..<8, using: &random)
        default: break
        }
        world.network.inject(datagram.bytes, from: datagram.from, at: datagram.to)
    }

    /// A join, as it is or behind the beginning of a sealed datagram.
    private func forgeJoinMessage() {
        guard let template = recorded.randomElement(using: &random), let name = NodeName(Self.forger),
            let profile = world.nodes[template.from].inspect({ $0.profile })
        else { return }
        let id = NodeID(name: name, generation: Generation(1))
        let join = GossipMessage(
            sender: id, load: LoadDigest(), viewNumber: 0, body: .join, rumors: [.alive(id, Incarnation(0), profile)])
        let beginning = random.chance(50) ? Array(template.bytes.prefix(DatagramCipher.overheadBytes)) : []
        let bytes = beginning + GossipCodec(cluster: SimulatedNode.cluster).encode(join)
        world.network.inject(bytes, from: template.from, at: template.to)
    }

    /// As the manual says it: the new key is added to the file of each node, and then the old one removed.
    private func advanceKeyRotation() {
        if rotationSteps.isEmpty, let old = world.keys?.first {
            let new = ClusterKey(secret: (0..<Secret.bytes).map { _ in .random(in: 0...255, using: &random) })
            // Nodes that are made meanwhile get both, and keep both until the next exchange.
            world.keys = KeyRing(new, [old])
            rotationSteps = [KeyRing(old, [new]), KeyRing(new)].flatMap { keys in
                world.nodes.shuffled(using: &random).map { ($0, keys) }
            }
        }
        guard !rotationSteps.isEmpty else { return }
        let (node, keys) = rotationSteps.removeFirst()
        eventLog.record(world.now, "the file of node \(node.index) has the keys \(keys)")
        node.setKeys(keys)
    }
}
