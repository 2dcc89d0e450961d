import ApusPrimitives

/// Recognizes a load balancer by its regular readiness probes.
///
/// A load balancer sends requests until several probes have failed, so a stopping node must keep its port open even if
/// no request is arriving at the moment. A script that waits for the node to start probes only until the first success,
/// and must not delay the shutdown.
struct ReadinessProbes: Sendable {
    private struct Series {
        var firstSuccess: Instant
        var lastSuccess: Instant
        var lastProbe: Instant
    }

    /// The longest gap within a series of probes. HAProxy probes every 2 s by default.
    private static let maxInterval = Duration.milliseconds(2500)
    private static let minSeriesDuration = Duration.milliseconds(1900)
    /// How long after the last successful probe requests may still arrive. HAProxy's default is three failed probes.
    private static let removalTime = Duration.seconds(7)

    private var series: Series?

    mutating func record(isReady: Bool, at now: Instant) {
        if let last = series?.lastProbe, now - last > Self.maxInterval { series = nil }
        series?.lastProbe = now
        if isReady { series = Series(firstSuccess: series?.firstSuccess ?? now, lastSuccess: now, lastProbe: now) }
    }

    /// Returns whether a load balancer may still consider this node ready.
    func mayReceiveRequests(at now: Instant) -> Bool {
        guard let series, series.lastSuccess - series.firstSuccess >= Self.minSeriesDuration else { return false }
        return now - series.lastProbe <= Self.maxInterval && now - series.lastSuccess < Self.removalTime
    }
}
