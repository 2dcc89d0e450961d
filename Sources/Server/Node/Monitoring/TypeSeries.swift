import ApusPrimitives
import ApusService

/// Attempt counts and run times by task type, for the metrics. The first `Limits.typesWithMetrics` types get their own
/// series.
struct TypeSeries: Sendable {
    private struct Series {
        var attempts = [UInt64](repeating: 0, count: TaskMeter.AttemptEnd.allCases.count)
        var runs = Histogram(bounds: [0.005, 0.025, 0.1, 0.5, 1, 5, 15, 60, 300, 1800, 7200])

        mutating func recordAttemptEnd(_ end: TaskMeter.AttemptEnd, runTime: Duration?) {
            attempts[end.rawValue] += 1
            if let runTime { runs.add(runTime) }
        }
    }

    private var series = [TaskMeter.other: Series()]  // Bound: at most `Limits.typesWithMetrics` + 1 entries.

    mutating func recordAttemptEnd(_ end: TaskMeter.AttemptEnd, runTime: Duration?, ofType type: String) {
        let hasCapacity = series.count <= Limits.typesWithMetrics || series[type] != nil
        series[hasCapacity ? type : TaskMeter.other, default: Series()].recordAttemptEnd(end, runTime: runTime)
    }

    var metrics: [Metric] {
        let types = series.indexSorted { $0.key < $1.key }
        let attempts = types.flatMap { name, series in
            TaskMeter.AttemptEnd.allCases.map { end in
                Metric.Series(
                    [.init("task_type", name), .init("result", end.name)],
                    .number(Double(series.attempts[end.rawValue])))
            }
        }
        return [
            Metric("apus_type_attempts_ended_total", .counter, "Finished attempts, by task type and result.", attempts),
            Metric(
                "apus_type_run_seconds", .histogram, "Run time of completed and failed attempts, by task type.",
                types.map { Metric.Series([.init("task_type", $0.key)], .histogram($0.value.runs)) }),
        ]
    }
}

extension Limits {
    static let typesWithMetrics = 50
}
