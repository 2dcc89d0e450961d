public import ApusPrimitives

/// Something that happened at one moment, and may explain a change in the rows.
public struct HistoryAnnotation: Hashable, Sendable {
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
        seenAt = HistoryStep.hour.start(of: at)
        add(taskTypes)
    }

    /// It may concern the type: one with all its places taken may have more.
    public func mayAffect(_ taskType: String) -> Bool {
        taskTypes.isEmpty || taskTypes.count == Limits.annotatedTypes || taskTypes.contains(taskType)
    }

    fileprivate mutating func add(_ types: [String]) {
        taskTypes = Array(Set(taskTypes + types).sorted().prefix(Limits.annotatedTypes))
    }
}

/// The marks that a node knows. Nodes merge theirs: the earliest time of a mark holds, in whatever order they do so.
public struct HistoryAnnotations: Hashable, Sendable {
    /// Ascending by time, `Limits.pastMarks` of each kind at most.
    public private(set) var all: [HistoryAnnotation] = []

    public init(_ annotations: [HistoryAnnotation] = []) { add(annotations) }

    public mutating func add(_ annotations: [HistoryAnnotation]) {
        all = HistoryAnnotation.Kind.allCases.flatMap { kind in
            var byKey: [String: HistoryAnnotation] = [:]
            for annotation in all + annotations where annotation.kind == kind {
                var known = byKey[annotation.key] ?? annotation
                known.at = min(known.at, annotation.at)
                known.seenAt = max(known.seenAt, annotation.seenAt)
                if known.taskTypes != annotation.taskTypes { known.add(annotation.taskTypes) }
                byKey[annotation.key] = known
            }
            return byKey.values.sorted { ($0.seenAt, $0.at, $0.key) < ($1.seenAt, $1.at, $1.key) }
                .suffix(Limits.historyAnnotations)
        }.sorted { ($0.at, $0.kind.rawValue, $0.key) < ($1.at, $1.kind.rawValue, $1.key) }
    }
}

extension HistoryAnnotations: Packable {
    public func pack(into packer: inout Packer) {
        packer.writeArray(all) { packer, annotation in
            packer.writeSection { packer in
                packer.writeSize(Int(annotation.kind.rawValue))
                packer.writeString(annotation.key)
                packer.writeString(annotation.text)
                packer.writeTimestamp(annotation.at)
                packer.writeArray(annotation.taskTypes) { $0.writeString($1) }
                packer.writeTimestamp(annotation.seenAt)
            }
        }
    }

    public init(from unpacker: inout Unpacker) throws(UnpackError) {
        let annotations = try unpacker.readArray { unpacker in
            try unpacker.readSection { unpacker -> HistoryAnnotation? in
                // A later version may know more kinds.
                guard let kind = HistoryAnnotation.Kind(rawValue: try unpacker.readByte()) else { return nil }
                var annotation = HistoryAnnotation(
                    kind, key: try unpacker.readString(), text: try unpacker.readString(),
                    at: try unpacker.readTimestamp(),
                    taskTypes: try unpacker.readArray { try $0.readString() })
                annotation.seenAt = try unpacker.readTimestamp()
                return annotation
            }
        }
        self.init(annotations.compactMap(\.self))
    }
}

extension Limits {
    /// Deploys that are remembered, and as many takeovers.
    public static let historyAnnotations = 200
    /// Types that a deploy names.
    public static let annotatedTypes = 20
}
