package import ApusEventLoop
package import ApusJournal
package import ApusViews

/// Access to the data directories of the nodes on this machine, either real or simulated.
package protocol LocalDirectories: Sendable {
    /// The absolute path of this node's data directory.
    var ownPath: String { get }

    /// Runs `body` off the event loop, while no process can start on the directory at `path`. `completion` runs once on
    /// the event loop, and receives an error if a process uses the directory.
    func withStoppedNodeDirectory(
        at path: String, _ body: @escaping @Sendable (any Volume) -> Result<ViewMessage?, SystemError>,
        completion: @escaping (Result<ViewMessage?, SystemError>) -> Void)
}

struct DiskDirectories: LocalDirectories {
    let ownPath: String
    let loop: EventLoop

    func withStoppedNodeDirectory(
        at path: String, _ body: @escaping @Sendable (any Volume) -> Result<ViewMessage?, SystemError>,
        completion: @escaping (Result<ViewMessage?, SystemError>) -> Void
    ) {
        loop.offload {
            Result { () throws(SystemError) in try DirectoryLock.borrow(path) { body(DiskVolume(path)) }.get() }
        } completion: {
            completion($0)
        }
    }
}
