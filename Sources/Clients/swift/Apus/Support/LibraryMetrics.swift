#if Metrics
import Metrics
#endif

/// Reports to swift-metrics with the `Metrics` trait, and does nothing without it.
///
/// The names are those of a Python worker's metrics, so that one dashboard shows both.
package enum LibraryMetrics {
    static func countSubmissions(_ count: Int, ofType type: String) {
        #if Metrics
        Counter(label: "apus_program_submissions_total", dimensions: [("task_type", type)]).increment(by: count)
        #endif
    }

    static func countFailedRequest() {
        #if Metrics
        Counter(label: "apus_program_failed_requests_total").increment()
        #endif
    }

    /// Adds slots when a worker or node starts, and removes them, with a negative count, when it stops.
    package static func addSlots(_ count: Int) {
        #if Metrics
        Meter(label: "apus_program_slots").add(count)
        #endif
    }

    static func measureAttempt(ofType type: String, _ run: () async -> HandlerOutcome) async -> HandlerOutcome {
        #if Metrics
        let (busySlots, start) = (Meter(label: "apus_program_slots_busy"), ContinuousClock.now)
        busySlots.add(1)
        let outcome = await run()
        busySlots.add(-1)
        Timer(
            label: "apus_program_attempt_duration_seconds", dimensions: [("task_type", type)],
            preferredDisplayUnit: .seconds
        )
        .record(duration: .now - start)
        Counter(label: "apus_program_attempts_total", dimensions: [("task_type", type), ("outcome", outcome.kind)])
            .increment()
        return outcome
        #else
        await run()
        #endif
    }
}

#if Metrics
extension Meter {
    /// Backends ignore a negative increment.
    fileprivate func add(_ count: Int) { count < 0 ? decrement(by: Double(-count)) : increment(by: Double(count)) }
}
#endif
