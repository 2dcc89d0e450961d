import ApusMembership
import ApusPrimitives
import ApusSecurity
import ApusWire

/// Faults for a cluster with a key: an attacker without the key sends datagrams, while an operator rotates the key.
///
/// The attacker replays recorded datagrams at any later time, either unchanged, truncated or corrupted. The attacker
/// also forges datagrams from a node that does not exist, and no member may ever learn of that node. TCP links are not
/// encrypted in the simulator, because OpenSSL uses its own random numbers.
///
/// `@unchecked`: used only on the simulation thread.
final class KeyFaults: @unchecked Sendable {
    private static let forger = "forger"
    private static let recordedDatagrams = 512

    private let world: World
    private let eventLog: EventLog
    private var random: SeededGenerator
    private var recorded: [(bytes: [UInt8], from: Int, to: Int)] = []
    /// The remaining steps of the current key rotation. Each step is a node and the new contents of its key file.
    private var rotationSteps: [(node: SimulatedNode, keys: KeyRing)] = []

    init(_ world: World, eventLog: EventLog) {
        self.world = world
        self.eventLog = eventLog
        random = world.makeRandomGenerator(label: "locksmith")
        world.network.tap = { [unowned self] bytes, from, to in
            // Replace recorded datagrams only rarely, because old datagrams are the most useful to replay: they mention
            // processes that have since exited.
            if recorded.count < Self.recordedDatagrams {
                if random.drawBool(percent: 10) { recorded.append((bytes, from, to)) }
            } else if random.drawBool(percent: 1) {
                recorded[Int.random(in: recorded.indices, using: &random)] = (bytes, from, to)
            }
        }
    }

    /// Replays and forges one datagram each, sometimes advances the key rotation, and checks that no node has accepted
    /// a forgery. Called several times per second.
    func injectDatagramsAndCheckForgeries() -> Violation? {
        replayDatagram()
        forgeJoinMessage()
        if random.drawBool(percent: 10) { advanceKeyRotation() }
        for node in world.runningNodes {
            guard node.inspect({ $0.knownMembers.contains { $0.id.name.rawValue == Self.forger } }) == true else {
                continue
            }
            return Violation(
                .forgeryAccepted, "\(node.name) accepted an unauthenticated datagram", at: world.now)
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
        world.network.injectSpoofedDatagram(datagram.bytes, fromNode: datagram.from, toNode: datagram.to)
    }

    /// Sends a forged join message, either as plain text or behind the header of a recorded encrypted datagram.
    private func forgeJoinMessage() {
        guard let template = recorded.randomElement(using: &random), let name = NodeName(Self.forger),
            let profile = world.nodes[template.from].inspect({ $0.profile })
        else { return }
        let id = NodeID(name: name, generation: Generation(1))
        let join = GossipMessage(
            sender: id, load: LoadDigest(), viewNumber: 0, body: .join, rumors: [.alive(id, Incarnation(0), profile)])
        let beginning = random.drawBool(percent: 50) ? Array(template.bytes.prefix(DatagramCipher.overheadBytes)) : []
        let bytes = beginning + GossipCodec(cluster: SimulatedNode.cluster).encode(join)
        world.network.injectSpoofedDatagram(bytes, fromNode: template.from, toNode: template.to)
    }

    /// Performs one step of the key rotation that the manual describes: add the new key to every node's file, then
    /// remove the old key.
    private func advanceKeyRotation() {
        if rotationSteps.isEmpty, let old = world.keys?.first {
            let new = ClusterKey(secret: (0..<Secret.bytes).map { _ in .random(in: 0...255, using: &random) })
            // Nodes created during the rotation get both keys, and keep both until the next rotation.
            world.keys = KeyRing(new, [old])
            rotationSteps = [KeyRing(old, [new]), KeyRing(new)].flatMap { keys in
                world.nodes.shuffled(using: &random).map { ($0, keys) }
            }
        }
        guard !rotationSteps.isEmpty else { return }
        let (node, keys) = rotationSteps.removeFirst()
        eventLog.record(world.now, "the key file of node \(node.index) now contains \(keys)")
        node.setKeys(keys)
    }
}
