public import ApusPrimitives

/// Something that happened at one moment, and may explain a change in the rows.
public struct PastMark: Hashable, Sendable {
    public enum Kind: UInt8, CaseIterable, Sendable {
        /// Workers came with another `app`.
        case deploy
        case takeover
    }

    public var kind: Kind
    /// Marks of one kind and key are the same one. Of a deploy it is the version.
    public var key: String
    public var text: String
    public var at: Timestamp
    /// The hour in which it was last seen to hold. So a version that runs for months is not forgotten, and then taken for new.
    public var seenAt: Timestamp
    /// Ascending, `Limits.markedTypes` at most.
    public private(set) var taskTypes: [String] = []

    public init(_ kind: Kind, key: String, text: String, at: Timestamp, taskTypes: [String] = []) {
        self.kind = kind
        self.key = key
        self.text = text
        self.at = at
        seenAt = PastStep.hour.begin(of: at)
        add(taskTypes)
    }

    /// It may concern the type: one with all its places taken may have more.
    public func concerns(_ taskType: String) -> Bool {
        taskTypes.isEmpty || taskTypes.count == Limits.markedTypes || taskTypes.contains(taskType)
    }

    fileprivate mutating func add(_ types: [String]) {
        taskTypes = Array(Set(taskTypes + types).sorted().prefix(Limits.markedTypes))
    }
}

/// The marks that a node knows. Nodes merge theirs: the earliest time of a mark holds, in whatever order they do so.
public struct PastMarks: Hashable, Sendable {
    /// Ascending by time, `Limits.pastMarks` of each kind at most.
    public private(set) var all: [PastMark] = []

    public init(_ marks: [PastMark] = []) { add(marks) }

    public mutating func add(_ marks: [PastMark]) {
        all = PastMark.Kind.allCases.flatMap { kind in
            var byKey: [String: PastMark] = [:]
            for mark in all + marks where mark.kind == kind {
                var known = byKey[mark.key] ?? mark
                known.at = min(known.at, mark.at)
                known.seenAt = max(known.seenAt, mark.seenAt)
                if known.taskTypes != mark.taskTypes { known.add(mark.taskTypes) }
                byKey[mark.key] = known
            }
            return byKey.values.sorted { ($0.seenAt, $0.at, $0.key) < ($1.seenAt, $1.at, $1.key) }
                .suffix(Limits.pastMarks)
        }.sorted { ($0.at, $0.kind.rawValue, $0.key) < ($1.at, $1.kind.rawValue, $1.key) }
    }
}

extension PastMarks: Packable {
    public func pack(into packer: inout Packer) {
        packer.list(all) { packer, mark in
            packer.part { packer in
                packer.size(Int(mark.kind.rawValue))
                packer.text(mark.key)
                packer.text(mark.text)
                packer.time(mark.at)
                packer.list(mark.taskTypes) { $0.text($1) }
                packer.time(mark.seenAt)
            }
        }
    }

    public init(from unpacker: inout Unpacker) throws(Garbled) {
        let marks = try unpacker.list { unpacker in
            try unpacker.part { unpacker -> PastMark? in
                // A later version may know more kinds.
                guard let kind = PastMark.Kind(rawValue: try unpacker.byte()) else { return nil }
                var mark = PastMark(
                    kind, key: try unpacker.text(), text: try unpacker.text(), at: try unpacker.time(),
                    taskTypes: try unpacker.list { try $0.text() })
                mark.seenAt = try unpacker.time()
                return mark
            }
        }
        self.init(marks.compactMap(\.self))
    }
}

extension Limits {
    /// Deploys that are remembered, and as many takeovers.
    public static let pastMarks = 200
    /// Types that a deploy names.
    public static let markedTypes = 20
}
