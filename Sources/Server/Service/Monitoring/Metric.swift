public import ApusPrimitives

/// One metric of a node, with all its series.
public struct Metric: Hashable, Sendable {
    public enum Kind: String, Sendable {
        /// A value that only increases, starting at zero when the process starts.
        case counter
        case gauge
        case histogram
    }

    public enum Value: Hashable, Sendable {
        case number(Double)
        case histogram(Histogram)
    }

    public struct Label: Hashable, Sendable {
        public var name: String
        public var value: String

        public init(_ name: String, _ value: String) {
            self.name = name
            self.value = value
        }
    }

    public struct Series: Hashable, Sendable {
        public var labels: [Label]
        public var value: Value

        public init(_ labels: [Label] = [], _ value: Value) {
            self.labels = labels
            self.value = value
        }
    }

    public var name: String
    public var kind: Kind
    /// A one-sentence description of the metric.
    public var help: String
    public var series: [Series]

    public init(_ name: String, _ kind: Kind, _ help: String, _ series: [Series]) {
        self.name = name
        self.kind = kind
        self.help = help
        self.series = series
    }
}

extension Metric {
    public static func counter(_ name: String, _ help: String, _ value: UInt64) -> Metric {
        Metric(name, .counter, help, [Series([], .number(Double(value)))])
    }

    /// Creates a gauge, which has no series if `value` is nil.
    public static func gauge(_ name: String, _ help: String, _ value: Double?) -> Metric {
        Metric(name, .gauge, help, value.map { [Series([], .number($0))] } ?? [])
    }

    public static func gauge(_ name: String, _ help: String, _ value: Int) -> Metric {
        gauge(name, help, Double(value))
    }

    /// Creates a gauge that is 1 for true and 0 for false.
    public static func gauge(_ name: String, _ help: String, _ value: Bool) -> Metric {
        gauge(name, help, value ? 1.0 : 0)
    }

    public static func histogram(_ name: String, _ help: String, _ value: Histogram) -> Metric {
        Metric(name, .histogram, help, [Series([], .histogram(value))])
    }

    /// Creates a metric with a single label, and one series for each pair of label value and number.
    public static func labeledMetric(
        _ name: String, _ kind: Kind, _ help: String, labelName label: String, valuesByLabel values: [(String, Double)]
    ) -> Metric {
        Metric(name, kind, help, values.map { Series([Label(label, $0)], .number($1)) })
    }
}

extension [Metric] {
    /// Maps the deprecated name of each renamed metric to its current name.
    private static var renamed: [String: String] {
        [
            "apus_concerns": "apus_warnings", "apus_takeovers_total": "apus_failovers_total",
            "apus_registry_connected": "apus_redis_connected", "apus_registry_need_bytes": "apus_redis_need_bytes",
            "apus_registry_unwritten_results": "apus_redis_unwritten_results",
            "apus_http_refusals_total": "apus_http_rejections_total", "apus_reaches_majority": "apus_quorum_reachable",
            "apus_open": "apus_unauthenticated", "apus_ignored_total": "apus_ignored_errors_total",
        ]
    }

    /// The metrics, with each renamed metric also listed under its deprecated name, so that existing dashboards and
    /// alert rules keep working.
    public var withDeprecatedNames: [Metric] {
        let renamed = Self.renamed
        return flatMap { metric -> [Metric] in
            guard let (old, new) = renamed.first(where: { $0.key == metric.name || $0.value == metric.name }) else {
                return [metric]
            }
            return [
                Metric(new, metric.kind, metric.help, metric.series),
                Metric(old, metric.kind, "Deprecated: use \(new). \(metric.help)", metric.series),
            ]
        }
    }
}
