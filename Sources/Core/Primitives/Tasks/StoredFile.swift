/// A file that any node can serve. The cluster stores the file as the result of a task, and the task's ID is the file's
/// ID.
public struct StoredFile: Hashable, Sendable {
    /// The file's content, at most `Limits.fileBytes`.
    public var bytes: [UInt8]
    /// A media type, such as `image/png`.
    public var contentType: String
    /// The file name for display and for downloads, or nil if the file has no name.
    public var name: String?

    public init(_ bytes: [UInt8], contentType: String = "application/octet-stream", name: String? = nil) {
        self.bytes = bytes
        self.contentType = contentType
        self.name = name
    }
}
