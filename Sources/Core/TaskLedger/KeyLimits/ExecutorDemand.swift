import ApusPrimitives

/// How soon an executor would start a ready task of some queue and type. Sooner compares lower.
public enum ExecutorAvailability: Comparable, Sendable {
    /// A slot is free, or a worker is waiting.
    case idle
    case busy
    case absent
}

/// Caches the availability of executors for the task types that compete within a limited key.
struct ExecutorDemand: Sendable {
    /// Bound: one entry per limited queue and task type.
    private var kinds: [TaskKind: (availability: ExecutorAvailability, seenAt: Instant)] = [:]
    private(set) var hasNewKinds = false

    mutating func availability(of kind: TaskKind) -> ExecutorAvailability {
        if let known = kinds[kind] { return known.availability }
        kinds[kind] = (.absent, .zero)
        hasNewKinds = true
        return .absent
    }

    /// Measures all kinds again, and returns whether any has changed.
    mutating func refresh(at now: Instant, measuring measure: (TaskKind) -> ExecutorAvailability) -> Bool {
        hasNewKinds = false
        var hasChanged = false
        for (kind, known) in kinds {
            let current = measure(kind)
            guard current <= known.availability || now - known.seenAt >= Limits.availabilityHoldTime else { continue }
            kinds[kind] = (current, now)
            hasChanged = hasChanged || current != known.availability
        }
        return hasChanged
    }
}

extension Limits {
    /// How long an executor still counts as idle. A notified worker no longer waits, but has not leased its task yet.
    static let availabilityHoldTime = Duration.milliseconds(250)
}
