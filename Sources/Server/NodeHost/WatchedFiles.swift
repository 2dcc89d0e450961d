import ApusEventLoop
import Dispatch
import Glibc

/// A group of related files that a running node reloads every 10 seconds and on SIGHUP.
///
/// Changes are detected by comparing contents, because orchestrators swap symbolic links and preserve modification
/// times.
package struct WatchedFiles: Sendable {
    /// The bytes of each file, in the order of `paths`.
    package typealias Contents = [[UInt8]]
    private typealias Reads = AsyncStream<Result<Contents, Unreadable>>

    package struct Unreadable: Error, Equatable, CustomStringConvertible {
        package let description: String
    }

    static let maxFileBytes = SettingFile.maxBytes

    /// Accessing this property makes the process ignore SIGHUP. It is a static constant so that `signal` is called only
    /// once. A later call would remove the SIGHUP handler that Dispatch installs for its signal sources.
    package static let ignoreHangUp: Void = { signal(SIGHUP, SIG_IGN) }()

    let paths: [String]
    let reloadsOnHangUp: Bool
    var interval = Duration.seconds(10)

    package init(paths: [String], reloadsOnHangUp: Bool = true) {
        self.paths = paths
        self.reloadsOnHangUp = reloadsOnHangUp
    }

    /// Reads the files synchronously on the caller's thread, as needed at startup.
    package func read() throws(Unreadable) -> Contents {
        var contents = Contents()
        for path in paths {
            guard Self.fileType(of: path) != S_IFDIR else { throw Unreadable(description: "`\(path)` is a directory") }
            let bytes: [UInt8]?
            do {
                bytes = try DurableFile.read(path, upTo: Self.maxFileBytes)
            } catch {
                throw Unreadable(description: "\(error)")
            }
            guard let bytes else { throw Unreadable(description: "file `\(path)` does not exist") }
            contents.append(bytes)
        }
        return contents
    }

    /// Calls `apply` whenever the contents differ from those last applied, until the task is cancelled.
    ///
    /// If SIGHUP reloads the files, it no longer terminates the process. A pipe can be read only once, so it is not watched.
    ///
    /// - Parameters:
    ///   - initialContents: The contents that were applied at startup.
    ///   - apply: Returns whether it accepted the contents. If not, it is called again after the next read even without
    ///     a change, because a certificate can become valid over time.
    package func watchForChanges(from initialContents: Contents, apply: (Result<Contents, Unreadable>) async -> Bool)
        async
    {
        if reloadsOnHangUp { _ = Self.ignoreHangUp }
        guard !paths.contains(where: { Self.fileType(of: $0) == S_IFIFO }) else { return }
        var applied: Contents? = initialContents
        let (reads, continuation) = Reads.makeStream(bufferingPolicy: .bufferingNewest(1))
        let sources = startReading(into: continuation)
        defer { for source in sources { source.cancel() } }
        for await readResult in reads {
            if let applied, readResult == .success(applied) { continue }
            let isApplied = await apply(readResult)
            applied = if isApplied, case .success(let contents) = readResult { contents } else { nil }
        }
    }

    /// Reads the files periodically and on SIGHUP, until the returned sources are cancelled. Reads run on a separate
    /// queue, so a hung disk blocks neither the event loop nor the thread pool.
    private func startReading(into reads: Reads.Continuation) -> [any DispatchSourceProtocol] {
        let queue = DispatchQueue(label: "apus.files")
        let period = DispatchTimeInterval.milliseconds(Int(interval / .milliseconds(1)))
        let timer = DispatchSource.makeTimerSource(queue: queue)
        // Do the first read immediately, because a SIGHUP that arrived during startup was ignored.
        timer.schedule(deadline: .now(), repeating: period)
        let sources: [any DispatchSourceProtocol] =
            [timer] + (reloadsOnHangUp ? [DispatchSource.makeSignalSource(signal: SIGHUP, queue: queue)] : [])
        for source in sources {
            source.setEventHandler { reads.yield(Result { () throws(Unreadable) in try read() }) }
            source.resume()
        }
        return sources
    }

    private static func fileType(of path: String) -> mode_t? {
        var status = stat()
        return stat(path, &status) == 0 ? status.st_mode & S_IFMT : nil
    }
}
