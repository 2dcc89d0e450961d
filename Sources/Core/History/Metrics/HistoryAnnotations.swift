public import ApusPrimitives

/// An event, such as a deployment, that may explain a change in the metrics history.
public struct HistoryAnnotation: Hashable, Sendable {
    public enum Kind: UInt8, CaseIterable, Sendable {
        /// Workers connected with a new `app` version.
        case deploy
        case failover

        /// The name of the kind in the HTTP API. A failover keeps its former name there, for compatibility.
        public var name: String { self == .deploy ? "deploy" : "takeover" }
    }

    public var kind: Kind
    /// Identifies the annotation among those of its kind. The key of a deployment is the app version.
    public var key: String
    public var text: String
    public var at: Timestamp
    /// The start of the last hour in which the annotation still applied, for example because the app version was still
    /// running. Old annotations are evicted by this time. Otherwise, a version that runs for months would be evicted
    /// and then reported again as a new deployment.
    public var seenAt: Timestamp
    /// The affected task types in sorted order, at most `Limits.annotatedTypes`.
    public private(set) var taskTypes: [String] = []

    public init(_ kind: Kind, key: String, text: String, at: Timestamp, taskTypes: [String] = []) {
        self.kind = kind
        self.key = key
        self.text = text
        self.at = at
        seenAt = HistoryResolution.hour.start(of: at)
        addTaskTypes(taskTypes)
    }

    /// Returns whether the annotation may apply to a task type. The result is true for every type if `taskTypes` is
    /// empty, or if it has reached its size limit and so may be incomplete.
    public func mayAffect(taskType: String) -> Bool {
        taskTypes.isEmpty || taskTypes.count == Limits.annotatedTypes || taskTypes.contains(taskType)
    }

    fileprivate mutating func addTaskTypes(_ types: [String]) {
        taskTypes = Array(Set(taskTypes + types).indexSorted().prefix(Limits.annotatedTypes))
    }
}

/// The annotations that a node knows. Merging keeps the earliest time of each annotation, so the result does not depend
/// on the order in which nodes merge.
public struct HistoryAnnotations: Hashable, Sendable {
    /// The annotations sorted by time, with at most `Limits.historyAnnotations` of each kind.
    public private(set) var all: [HistoryAnnotation] = []

    public init(_ annotations: [HistoryAnnotation] = []) { add(annotations) }

    public mutating func add(_ annotations: [HistoryAnnotation]) {
        all = HistoryAnnotation.Kind.allCases.flatMap { kind in
            var byKey: [String: HistoryAnnotation] = [:]
            for annotation in all + annotations where annotation.kind == kind {
                var known = byKey[annotation.key] ?? annotation
                known.at = min(known.at, annotation.at)
                known.seenAt = max(known.seenAt, annotation.seenAt)
                if known.taskTypes != annotation.taskTypes { known.addTaskTypes(annotation.taskTypes) }
                byKey[annotation.key] = known
            }
            return byKey.values.indexSorted { ($0.seenAt, $0.at, $0.key) < ($1.seenAt, $1.at, $1.key) }
                .suffix(Limits.historyAnnotations)
        }.indexSorted { ($0.at, $0.kind.rawValue, $0.key) < ($1.at, $1.kind.rawValue, $1.key) }
    }
}

extension HistoryAnnotations: Packable {
    public func pack(into writer: inout ByteWriter) {
        writer.writeArrayOfSections(all) { writer, annotation in
            writer.writeSize(Int(annotation.kind.rawValue))
            writer.writePackedText(annotation.key)
            writer.writePackedText(annotation.text)
            writer.writeTimestamp(annotation.at)
            writer.writeArray(annotation.taskTypes) { $0.writePackedText($1) }
            writer.writeTimestamp(annotation.seenAt)
        }
    }

    public init(from reader: inout ByteReader) throws(WireError) {
        let annotations = try reader.readArrayOfSections(upTo: .max, fieldName: "annotations") {
            reader throws(WireError) -> HistoryAnnotation? in
            // Skips kinds that a later release added.
            guard let kind = HistoryAnnotation.Kind(rawValue: try reader.readUInt8()) else { return nil }
            var annotation = HistoryAnnotation(
                kind, key: try reader.readPackedText(), text: try reader.readPackedText(),
                at: try reader.readTimestamp(),
                taskTypes: try reader.readArray(upTo: .max, "task types") { reader throws(WireError) in
                    try reader.readPackedText()
                })
            annotation.seenAt = try reader.readTimestamp()
            return annotation
        }
        self.init(annotations.compactMap(\.self))
    }
}

extension Limits {
    /// The maximum number of retained annotations of each kind (deployments and failovers).
    public static let historyAnnotations = 200
    /// The maximum number of task types that one annotation lists.
    public static let annotatedTypes = 20
}
