public import ApusPrimitives
public import ApusTaskLedger

/// Thrown by a handler to suspend its task. The attempt ends and frees its slot without using a retry.
public struct AttemptSuspended: Error, Hashable, Sendable {
    public var suspension: Suspension

    public init(_ suspension: Suspension) { self.suspension = suspension }
}

/// The cluster operations that a handler can call. Each error states whether a retry may help.
public protocol ClusterAccess: Sendable {
    func fetchFile(_ id: TaskID) async throws(HandlerError) -> StoredFile
    /// Stores a file and returns its ID.
    ///
    /// - Parameter milliseconds: How long the file is retained.
    func storeFile(_ file: StoredFile, for milliseconds: UInt64) async throws(HandlerError) -> TaskID
    /// Returns one page of the parents of a task that has `TaskSpec.hasPagedParents`.
    ///
    /// - Parameter cursor: The `next` value of the previous page, or nil for the first page.
    func parents(of task: TaskID, after cursor: TaskID?) async throws(HandlerError) -> ParentPage
}
