import ApusJournal

/// A scripted failure at the end of a run, whose handling has a deadline.
///
/// Random faults overlap, so they can check only safety and eventual recovery. A drill injects one failure into the
/// recovered cluster, which still has the ledgers and the history that those faults left. All checkers keep running.
/// The raw values are the values of the option `drill`.
package enum Drill: String, CaseIterable, Sendable {
    case none
    case stalledDisk = "stalled-disk"
    case allDisksStalled = "stall-all"
    case slowDisk = "slow-disk"
    case largePacketLoss = "mtu"
    case zoneOutage = "zone-outage"
    case rollingRestart = "rolling-restart"
    case fullMemory = "full-memory"
    case gracefulReplacement = "graceful-replacement"

    /// Returns whether Apus guarantees to handle the failure in this cluster.
    func applies(to cluster: DrillCluster) -> Bool {
        guard cluster.canMeetDeadlines, cluster.nodes.count >= 3, cluster.copies >= 2 else { return false }
        guard cluster.freeMemoryBytes >= (self == .rollingRestart ? 400_000 : 120_000) else { return false }
        let settings = cluster.world.settings
        return switch self {
        case .none: false
        case .stalledDisk, .allDisksStalled, .largePacketLoss, .rollingRestart, .gracefulReplacement: true
        case .fullMemory: settings.memoryBytes != nil
        case .slowDisk: settings.sync == .always && cluster.nodes.count > cluster.copies
        case .zoneOutage: Set(cluster.nodes.map(\.failureDomain)).count >= 3
        }
    }

    func run(on cluster: DrillCluster) throws(Violation) {
        switch self {
        case .none: break
        case .stalledDisk: try ImpairmentDrills(cluster: cluster).stallOneDisk()
        case .allDisksStalled: try ImpairmentDrills(cluster: cluster).stallAllDisks()
        case .slowDisk: try ImpairmentDrills(cluster: cluster).slowDownSecondary()
        case .largePacketLoss: try ImpairmentDrills(cluster: cluster).dropLargePackets()
        case .zoneOutage: try PlacementDrills(cluster: cluster).loseOneZone()
        case .rollingRestart: try PlacementDrills(cluster: cluster).restartEachNode()
        case .gracefulReplacement: try AgingDrills(cluster: cluster).replaceNodesWithBacklog()
        case .fullMemory: try MemoryDrill(cluster: cluster).fillAndLoseOneNode()
        }
    }
}
