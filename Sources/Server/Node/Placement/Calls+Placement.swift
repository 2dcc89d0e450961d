import ApusPrimitives
import ApusViews
import ApusWire

// RPCs for rebalancing and for finding impaired nodes.
extension Call {
    static var placementReport: Call<Void, PlacementReport> {
        .init(
            .placementReport, from: .members, .none, .placementReport, by: \.queue
        ) { queue, _, _ in queue.mover.report(on: queue) }
    }

    /// Starts a move. The reply is empty, because the next `placementReport` shows whether the move is in progress.
    static var moveLedger: Call<MoveRequest, Void> {
        .init(
            .moveLedger, from: .members, .moveRequest, .none,
            by: \.queue
        ) { queue, request, _ in queue.mover.start(request, on: queue) }
    }

    static var echo: Call<[UInt8], [UInt8]> {
        .init(.echo, from: .members, .echo, .echo, by: \.queue) { queue, bytes, peer in
            if bytes == LinkProber.lossNotice { queue.linkProber.recordLossNotice(from: peer) }
            return bytes
        }
    }
}

extension Codec {
    static var echo: Codec<[UInt8]> {
        .bytes(upTo: Limits.linkProbeBytes, "echo")
    }
}

extension NodeContext {
    func zoneAnnouncement(of process: NodeID) -> ZoneAnnouncement {
        process.name == name ? .announced(configuration.zone) : capabilities.zoneAnnouncement(of: process)
    }

    /// Returns the zone of the process that has this name, or else the zone that was last announced under the name.
    func zone(of name: NodeName) -> String? {
        if case .announced(let zone)? = nodeID(named: name).map(zoneAnnouncement) { return zone }
        return capabilities.lastZone(of: name)
    }

    /// Returns the reports of those processes that respond in time.
    func placementReports(of processes: [NodeID]) async -> [NodeName: PlacementReport] {
        let reports = await concurrentMap(processes) { [self] process -> (NodeName, PlacementReport)? in
            // Dropped: the error. The callers repeat their surveys, and gossip reports unreachable nodes.
            guard
                case .success(let report) = await rpc.call(.placementReport, (), at: process.name, within: .seconds(1))
            else { return nil }
            return (process.name, report)
        }
        return Dictionary(uniqueKeysWithValues: reports.compactMap(\.self))
    }
}
