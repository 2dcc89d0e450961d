import ApusPeers
import ApusPrimitives
import Synchronization

/// Why there is no link to some nodes, and since when.
final class MissingLinks: Sendable {
    struct Gap: Sendable {
        var since: Instant
        /// How the link, or the last attempt to make one, has ended.
        var reason: LinkEnd
    }

    private let gaps = Mutex<[NodeName: Gap]>([:])  // Bound: members.

    /// What a complaint begins with.
    static func words(from one: NodeName, to other: NodeName) -> String { "\(one) has had no link to \(other) since " }

    func closed(to name: NodeName) { gaps.withLock { $0[name] = nil } }

    func opened(to name: NodeName, _ reason: LinkEnd, at now: Instant) {
        gaps.withLock { gaps in
            // Nodes may have a new name each time that they start.
            if gaps.count >= Limits.members { gaps = [:] }
            gaps[name] = Gap(since: gaps[name]?.since ?? now, reason: reason)
        }
    }

    func gap(to name: NodeName) -> Gap? { gaps.withLock { $0[name] } }
}

extension NodeService {
    /// What the owner of a task says of its link to the executor; nil: nothing is wrong with it.
    func missingLink(from owner: NodeName, to executor: NodeName?) async -> String? {
        guard let executor, executor != owner, node.view?.member(executor) != nil else { return nil }
        let answer = await node.call(.status, (), at: owner, within: Limits.statusPatience)
        let status = node.value(of: answer, at: .question, "why a task waits is not told in full")
        return status?.complaints.first { $0.hasPrefix(MissingLinks.words(from: owner, to: executor)) }
    }
}

extension OwnedQueue {
    /// Living members without a link for longer than it takes to make one: gossip hears of them, so they are not gone.
    var missingLinks: [(peer: MemberProfile, name: NodeName, gap: MissingLinks.Gap)] {
        node.colleagues.membership.onLoop { $0.members }.compactMap { record in
            guard record.state == .alive, node.peers[record.id.name] == record.id, !node.isLinked(record.id),
                let gap = node.missingLinks.gap(to: record.id.name),
                node.now - max(gap.since, record.since) > Limits.linkPatience
            else { return nil }
            return (record.profile, record.id.name, gap)
        }
    }

    var linkComplaints: [String] {
        missingLinks.map { profile, name, gap in
            let since = Timestamp(milliseconds: node.timestamp.milliseconds - (node.now - gap.since).milliseconds)
            return MissingLinks.words(from: node.name, to: name) + "\(since.rfc3339), though gossip hears of it: "
                + "\(gap.reason.sentence). What the two have to tell each other goes by way of others, or waits: "
                + (gap.reason.cure
                    ?? "let \(node.name) connect to \(profile.peer) over TCP, and \(name) to \(node.name)")
        }
    }
}

extension PeerError {
    /// For people.
    var sentence: String {
        switch self {
        case .unknownPeer: "gossip takes it for gone"
        case .unreachable(let end): "there is no connection (\(end.sentence))"
        case .linkLost(let end): "the connection ended meanwhile (\(end.sentence))"
        case .overloaded: "too much is on its way to it already"
        case .tooLarge(let bytes): "\(bytes) bytes are more than a message may have"
        case .timedOut: "it has not answered in time: it has too much to do, or its disk is slow"
        case .refused(let objection): objection.reason
        case .shutDown: "this node is stopping"
        case .cannotListen(let address, let reason): "\(address) cannot be listened at: \(reason)"
        }
    }
}

extension LinkEnd {
    /// For people.
    var sentence: String {
        switch self {
        case .closed, .goodbye: "it was closed"
        case .lost: "the connection broke"
        case .silent: "nothing comes back"
        case .connectionRefused: "the connection is refused"
        case .unreachable(let reason): reason
        case .noHello: "a connection is accepted, and then nothing is said"
        case .refused(.versions(let theirs)): "it speaks the versions \(theirs) of the protocol"
        case .refused(.clusterName(let name)): "it belongs to the cluster \(name)"
        case .refused(.cluster): "it belongs to another cluster of the same name"
        case .refused(.wrongNode(let actual)): "\(actual) answers in its place"
        case .refused(.itself): "this node itself answers there"
        case .violation(let violation): "it breaks the protocol (\(violation))"
        case .overCapacity: "it has as many links as it may"
        }
    }

    /// Nil: the network is to be mended.
    fileprivate var cure: String? {
        switch self {
        case .refused(.versions): "upgrade the older of the two"
        case .refused(.clusterName), .refused(.cluster): "give each cluster a name of its own (--cluster)"
        case .refused(.wrongNode), .refused(.itself): "give each node a --name and an address (--advertise) of its own"
        default: nil
        }
    }
}

extension Limits {
    /// A link that is missing for so long is told of.
    fileprivate static let linkPatience = Duration.seconds(10)
}
