import ApusPrimitives

/// Decides which tasks are traced, as configured by `OTEL_TRACES_SAMPLER`.
public struct TraceSampler: Hashable, Sendable {
    /// The fraction of tasks to trace, from 0 to 1. Not used for a task that follows its parent span's sampling
    /// decision.
    public var ratio = 1.0
    /// Whether a task that has a parent span follows the parent's sampling decision.
    public var isParentBased = true

    static let never = TraceSampler(ratio: 0, isParentBased: false)

    private static let names = ["always_on", "always_off", "traceidratio"]

    init(ratio: Double = 1, isParentBased: Bool = true) {
        self.ratio = ratio
        self.isParentBased = isParentBased
    }

    /// Parses the sampler settings.
    ///
    /// - Parameters:
    ///   - name: The sampler name. Nil means `parentbased_traceidratio`.
    ///   - argument: The ratio, for samplers that take one.
    init(_ name: String?, argument: String?, warnings: inout [String]) {
        let parent = "parentbased_"
        let name = name ?? parent + "traceidratio"
        let kind = name.hasPrefix(parent) ? String(name.dropFirst(parent.count)) : name
        guard Self.names.contains(kind) else {
            let known = Self.names + Self.names.map { parent + $0 }
            warnings.append(
                """
                OTEL_TRACES_SAMPLER must be one of \(known.joined(separator: ", ")), got "\(name)"; tracing all \
                tasks
                """
            )
            return
        }
        isParentBased = name != kind
        if kind == "always_off" { ratio = 0 }
        guard kind == "traceidratio", let argument else { return }
        if let number = Double(argument), (0...1).contains(number) {
            ratio = number
        } else {
            warnings.append("OTEL_TRACES_SAMPLER_ARG must be between 0 and 1, got \"\(argument)\"; tracing all tasks")
        }
    }

    /// Returns whether to trace the task. The decision is the same on every node.
    func shouldSample(_ task: TaskID, parent: TraceContext?) -> Bool {
        if isParentBased, let parent { return parent.isSampled }
        guard ratio < 1 else { return true }
        let trace = parent?.trace ?? TraceID(high: task.high, low: task.low)
        var draw = SeededGenerator(seed: trace.high ^ trace.low)
        return Double(draw.next() >> 11) / Double(1 << 53) < ratio
    }
}
