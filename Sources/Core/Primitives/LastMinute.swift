/// What was measured in the last minute, in parts: the oldest one goes as a new one begins.
public struct LastMinute<Part: Sendable>: Sendable {
    private static var count: Int64 { 6 }
    private static var part: Duration { .nanoseconds(Limits.meterWindow.nanoseconds / count) }

    /// When it was begun to measure.
    private let begin: Instant
    private let empty: Part
    private var parts: [Part]
    /// The number of the last one, counted from the beginning.
    private var last: Int64 = 0

    public init(begin: Instant, empty: Part) {
        self.begin = begin
        self.empty = empty
        parts = [empty]
    }

    /// To be called before anything is noted of that moment.
    public mutating func advance(to now: Instant) {
        let number = number(of: now)
        guard number > last else { return }
        parts += Array(repeating: empty, count: Int(min(number - last, Self.count)))
        parts.removeFirst(max(0, parts.count - Int(Self.count)))
        last = number
    }

    public mutating func note(at now: Instant, _ change: (inout Part) -> Void) {
        advance(to: now)
        note(change)
    }

    /// Changes the part to which it was advanced.
    public mutating func note(_ change: (inout Part) -> Void) { change(&parts[parts.count - 1]) }

    /// Whether nothing is left of what was noted.
    public func isOver(at now: Instant) -> Bool { number(of: now) - last >= Self.count }

    /// - Returns: the oldest part first, and how long was measured.
    public func told(at now: Instant) -> (parts: [Part], span: Duration) {
        var present = self
        present.advance(to: now)
        let inPart = Duration.nanoseconds((now - begin).nanoseconds % Self.part.nanoseconds)
        return (present.parts, min(now - begin, Self.part * Int(Self.count - 1) + inPart))
    }

    private func number(of now: Instant) -> Int64 { (now - begin).nanoseconds / Self.part.nanoseconds }
}

extension Limits {
    /// What is told of queues and types of tasks is about this time.
    public static let meterWindow = Duration.seconds(60)
}
