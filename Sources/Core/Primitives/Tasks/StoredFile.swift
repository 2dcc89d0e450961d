/// A file that any node can hand out. The cluster keeps it as the result of a task, whose id is that of the file.
public struct StoredFile: Hashable, Sendable {
    /// At most `Limits.fileBytes`.
    public var bytes: [UInt8]
    /// A media type, such as `image/png`.
    public var contentType: String
    /// For people, and for what is saved from it.
    public var name: String?

    public init(_ bytes: [UInt8], contentType: String = "application/octet-stream", name: String? = nil) {
        self.bytes = bytes
        self.contentType = contentType
        self.name = name
    }
}
