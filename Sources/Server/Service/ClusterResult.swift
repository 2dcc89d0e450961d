public import ApusPrimitives

/// A value that was merged from the responses of all nodes.
public struct ClusterResult<Value: Sendable>: Sendable {
    public var value: Value
    /// The nodes that did not respond, and whose data may therefore be absent from `value`.
    public var missing: [NodeName]

    public init(_ value: Value, missing: [NodeName]) {
        self.value = value
        self.missing = missing
    }
}
