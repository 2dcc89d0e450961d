public import ApusPrimitives
public import ApusTaskLedger

/// Reports the current state of the cluster, its queues and its workers.
public protocol MonitoringService: Sendable {
    /// Returns the application problems that need attention, such as a task type without a worker.
    func alerts() async -> ClusterResult<[ClusterAlert]>

    func workerList() async -> WorkerList

    func queueSummaries() async -> [QueueSummary]

    /// Counts the messages of an SQS queue in all ledgers. Returns nil if one is unavailable.
    func messageCounts(ofQueue queue: String) async -> MessageCounts?

    /// Estimates how many slots the workload of the last minute needs.
    func scalingReport(at now: Timestamp) async -> ScalingDocument

    func clusterReport() async -> ClusterReport

    /// Returns live statistics of the cluster. The response is small enough to be requested several times a second.
    func liveStats() async -> ClusterLiveStats

    /// Returns each node's per-second samples of the most recent seconds. `lastSeconds` must not exceed
    /// `Limits.statsSamples`.
    func recentSamples(lastSeconds: Int) async -> ClusterSamples

    /// Returns the HTTP addresses of all members, including departed ones. A web page served from any of these
    /// addresses is allowed to send requests to this node.
    func memberHTTPAddresses() async -> [Address]

    /// Returns the metrics of this node only.
    func metrics() async -> [Metric]
}
