import ApusPrimitives

/// What clients have asked for and not read: it takes memory, and all of it together has a bound.
///
/// Who is about to make a large answer asks first, and waits in line until there is room. What is made without asking is counted as
/// well, and holds up those who ask.
struct AnswerRoom {
    typealias Grant = @Sendable (_ hasRoom: Bool) -> Void

    private struct Asker {
        let bytes: Int
        let until: Instant
        let grant: Grant
    }

    let limit: Int
    private(set) var taken = 0
    private var line: [Asker] = []

    init(limit: Int) { self.limit = limit }

    /// Whether somebody waits, or more is taken than should be: then clients that do not read have to go.
    var isShort: Bool { !line.isEmpty || taken > limit }

    mutating func ask(for bytes: Int, until: Instant, _ grant: @escaping Grant) {
        line.append(Asker(bytes: bytes, until: until, grant: grant))
    }

    /// - Parameter bytes: below 0: they are given back.
    mutating func take(_ bytes: Int) { taken += bytes }

    /// Whom to tell now, and what. What is larger than all the room gets it alone.
    mutating func decide(at now: Instant) -> [(grant: Grant, hasRoom: Bool)] {
        var decided: [(Grant, Bool)] = []
        while let first = line.first {
            let hasRoom = taken == 0 || taken + first.bytes <= limit
            guard hasRoom || first.until <= now else { break }
            if hasRoom { taken += first.bytes }
            line.removeFirst()
            decided.append((first.grant, hasRoom))
        }
        return decided
    }
}
