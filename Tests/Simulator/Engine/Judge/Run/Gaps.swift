import ApusPrimitives

/// How long clients could not submit.
struct Gaps {
    private var last: Instant?
    private(set) var worst = 0.0

    mutating func begin(at now: Instant) { last = now }

    mutating func accepted(at now: Instant) {
        if let last { worst = max(worst, Double((now - last).nanoseconds) / 1e9) }
        if last != nil { last = now }
    }

    mutating func end(at now: Instant) { last = nil }
}
