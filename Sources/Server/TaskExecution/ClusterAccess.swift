public import ApusPrimitives
public import ApusTaskLedger

/// A handler throws this to end its attempt by waiting. Its slot is free meanwhile, and no retry is used.
public struct AttemptSuspended: Error, Hashable, Sendable {
    public var suspension: Suspension

    public init(_ suspension: Suspension) { self.suspension = suspension }
}

/// What a handler may ask of the cluster. Each error says whether trying again may help.
public protocol ClusterAccess: Sendable {
    func fetchFile(_ id: TaskID) async throws(HandlerError) -> StoredFile
    /// - Parameter milliseconds: for how long it is kept.
    func storeFile(_ file: StoredFile, for milliseconds: UInt64) async throws(HandlerError) -> TaskID
    /// Of a task with `TaskSpec.hasPagedParents`.
    ///
    /// - Parameter cursor: `next` of the page before.
    func parents(of task: TaskID, after cursor: TaskID?) async throws(HandlerError) -> ParentPage
}
