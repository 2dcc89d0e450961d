import ApusPeers
import ApusPrimitives
import Synchronization

/// Records, for each disconnected peer, when and why the connection was lost.
final class MissingLinks: Sendable {
    struct Gap: Sendable {
        var since: Instant
        /// Why the link or the last connection attempt ended.
        var reason: LinkEnd
    }

    private let gaps = Mutex<[NodeName: Gap]>([:])  // Bound: at most `Limits.members` entries.

    /// Returns the prefix of the missing-link warning. Nodes of every release search each other's status for this
    /// prefix, so it must not change.
    static func warningPrefix(from reporter: NodeName, to peer: NodeName) -> String {
        "\(reporter) has had no link to \(peer) since "
    }

    func recordLinkUp(to name: NodeName) { gaps.withLock { $0[name] = nil } }

    func recordLinkDown(to name: NodeName, reason: LinkEnd, at now: Instant) {
        gaps.withLock { gaps in
            // Clear the table when it is full. Nodes may use a new name on each start, so it could otherwise grow
            // forever.
            if gaps.count >= Limits.members { gaps = [:] }
            gaps[name] = Gap(since: gaps[name]?.since ?? now, reason: reason)
        }
    }

    func linkOutage(to name: NodeName) -> Gap? { gaps.withLock { $0[name] } }
}

extension NodeContext {
    /// The members that gossip reports as alive, but to which this node has had no connection for longer than
    /// `Limits.missingLinkWarningDelay`.
    var longMissingLinks: [(peer: MemberProfile, name: NodeName, gap: MissingLinks.Gap)] {
        membership.onLoop { $0.members }.compactMap { record in
            guard record.state == .alive, links.peers[record.id.name] == record.id,
                !links.isLinked(record.id),
                let gap = links.missing.linkOutage(to: record.id.name),
                now - max(gap.since, record.since) > Limits.missingLinkWarningDelay
            else { return nil }
            return (record.profile, record.id.name, gap)
        }
    }

    var linkWarnings: [String] {
        longMissingLinks.map { profile, name, gap in
            let since = Timestamp(milliseconds: timestamp.milliseconds - (now - gap.since).milliseconds)
            return MissingLinks.warningPrefix(from: self.name, to: name)
                + "\(since.rfc3339) (\(gap.reason.explanation)), although gossip "
                + "reports it alive, so traffic between them is relayed or delayed; "
                + (gap.reason.remedy
                    ?? "allow TCP connections from \(self.name) to \(profile.peer) and from \(name) to \(self.name)")
        }
    }
}

extension PeerError {
    /// A human-readable description of the error.
    var explanation: String {
        switch self {
        case .unknownPeer: "gossip reports the node as down"
        case .unreachable(let end): "not connected: \(end.explanation)"
        case .linkLost(let end): "disconnected during the request: \(end.explanation)"
        case .overloaded: "too many messages are queued for the node"
        case .tooLarge(let bytes): "the message is too large at \(bytes) bytes"
        case .timedOut: "the request timed out; the node may be overloaded or have a slow disk"
        case .refused(let remoteError): remoteError.reason
        case .shutDown: "this node is shutting down"
        case .cannotListen(let address, let reason): "cannot listen on \(address): \(reason)"
        }
    }
}

extension LinkEnd {
    /// A human-readable description of the reason.
    var explanation: String {
        switch self {
        case .closed, .goodbye: "connection closed"
        case .lost: "connection lost"
        case .silent: "no response"
        case .connectionRefused: "connection refused"
        case .unreachable(let reason): reason
        case .noHello: "handshake timed out"
        case .refused(.versions(let theirs)): "the peer supports only protocol versions \(theirs)"
        case .refused(.clusterName(let name)): "the peer belongs to cluster \(name)"
        case .refused(.cluster): "the peer belongs to a different cluster with the same name"
        case .refused(.wrongNode(let actual)): "a different node, \(actual), is listening at that address"
        case .refused(.itself): "that address leads back to this node"
        case .violation(let violation): "protocol violation: \(violation)"
        case .overCapacity: "connection limit reached"
        }
    }

    /// Advice for the operator on fixing this failure, or nil if the network is the likely cause.
    fileprivate var remedy: String? {
        switch self {
        case .refused(.versions): "upgrade the older node"
        case .refused(.clusterName): "check the --cluster name and the seeds of both nodes"
        case .refused(.cluster): ClusterWarningBuilder.adviceForClustersOfOneName
        case .refused(.wrongNode), .refused(.itself): "give each node its own --name and --advertise address"
        default: nil
        }
    }
}

extension Limits {
    /// How long a link must be missing before it raises a warning.
    fileprivate static let missingLinkWarningDelay = Duration.seconds(10)
}
