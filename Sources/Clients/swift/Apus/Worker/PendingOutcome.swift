import Foundation

/// An encoded outcome that no node has acknowledged yet.
struct PendingOutcome {
    let lease: String
    let json: Data
    /// True if this outcome is a failure that replaces the handler's original outcome, which the cluster rejected.
    var reportsRejection = false

    /// Returns what to report after a node rejected this outcome, so that the attempt still ends and frees its slot. Nil
    /// if nothing else can be reported.
    func replacement(after rejection: Refused) -> PendingOutcome? {
        guard !reportsRejection else { return nil }
        // During a rolling upgrade, a node that runs version 1.3 can receive the outcome of a newer node's lease.
        if json == HandlerOutcome.releasedAfterStart.encodedJSON(lease: lease) {
            return PendingOutcome(lease: lease, json: HandlerOutcome.released.encodedJSON(lease: lease))
        }
        // Such a node also rejects log lines.
        if let error = RawJSON(unchecked: json)["error"]?.members, error["logs"] != nil,
            // Dropped: the encoding error, which cannot occur for strings.
            let plain = try? RawJSON.object([
                ("lease", RawJSON(encoding: lease)), ("error", .object(error.filter { $0.name != "logs" })),
            ])
        {
            return PendingOutcome(lease: lease, json: plain.data)
        }
        let failure = HandlerOutcome.failed(
            type: "result_refused", message: rejection.detail, isRetryable: false, after: nil)
        return PendingOutcome(lease: lease, json: failure.encodedJSON(lease: lease), reportsRejection: true)
    }
}
