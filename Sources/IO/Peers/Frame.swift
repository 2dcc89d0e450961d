/// A message between nodes: a tag that identifies its type, and its encoded body. The transport treats both as opaque.
public struct Frame: Hashable, Sendable {
    public var tag: UInt16
    public var body: [UInt8]

    public init(_ tag: UInt16, _ body: [UInt8]) {
        self.tag = tag
        self.body = body
    }
}
