import ApusEventLoop
import Foundation
import Synchronization

/// Opens the output of `apus backup`.
///
/// A regular file is written under a temporary name and renamed when it is complete, so a failed backup never replaces
/// a good one. A symbolic link is followed. A pipe or a character device is written directly, because a rename would
/// replace it.
enum BackupDestination {
    private static let fatalSignals = [SIGINT, SIGTERM, SIGHUP, SIGQUIT]
    /// The maximum number of symbolic links to follow, as on Linux.
    private static let maxLinks = 40
    /// The address of a C string with the path of the temporary file, which the signal handlers delete. A handler can
    /// neither take a lock nor allocate memory, so the string is prepared in advance and is never modified or freed.
    private static let temporaryPathAddress = Atomic(0)

    /// Calls `body` with a handle that writes to the destination.
    ///
    /// - Parameter path: The file to write, or `-` for standard output.
    static func withOutputHandle<Value>(forPath path: String, _ body: (FileHandle) async throws -> Value) async throws
        -> Value
    {
        var (file, output) = (stat(), stat())
        guard path != "-" else { return try await body(rawOutput) }
        guard stat(path, &file) == 0 else {
            guard errno == ENOENT else { throw cannotWriteError(path: path) }
            return try await replaceFileAtomically(at: path, writingWith: body)
        }
        // The path refers to standard output, for example `/dev/stdout`, which may be redirected to a file.
        if fstat(rawOutput.fileDescriptor, &output) == 0, (file.st_dev, file.st_ino) == (output.st_dev, output.st_ino) {
            return try await body(rawOutput)
        }
        switch file.st_mode & S_IFMT {
        case S_IFREG: return try await replaceFileAtomically(at: path, writingWith: body)
        case S_IFIFO, S_IFCHR:
            let descriptor = open(path, O_WRONLY | O_CLOEXEC | O_NOCTTY)
            guard descriptor >= 0 else { throw cannotWriteError(path: path) }
            defer { close(descriptor) }
            return try await body(FileHandle(fileDescriptor: descriptor, closeOnDealloc: false))
        default:
            throw CommandFailure("\(path) is a directory, a socket or a block device; specify a file for the backup")
        }
    }

    private static func replaceFileAtomically<Value>(
        at path: String, writingWith body: (FileHandle) async throws -> Value
    )
        async throws -> Value
    {
        let target = resolveSymbolicLinks(path)
        let temporary = "\(target).\(getpid()).tmp"
        removeFileOnFatalSignal(at: temporary)
        let descriptor = open(temporary, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else { throw cannotWriteError(path: target) }
        defer { unlink(temporary) }
        let value = try await body(FileHandle(fileDescriptor: descriptor, closeOnDealloc: false))
        guard fsync(descriptor) == 0, close(descriptor) == 0, rename(temporary, target) == 0 else {
            throw cannotWriteError(path: target)
        }
        do throws(SystemError) {
            try DurableFile.syncParentDirectory(of: target)
        } catch {
            printWarning(
                "\(path) was written, but could be lost in a power failure because its directory was not synced: \(error)"
            )
        }
        return value
    }

    /// Follows symbolic links. Unlike `realpath`, this also follows a link whose target does not exist yet.
    private static func resolveSymbolicLinks(_ path: String) -> String {
        var path = path
        for _ in 0..<maxLinks {
            // Dropped: the error from reading the link, which means that the path is not a symbolic link.
            guard let target = try? FileManager.default.destinationOfSymbolicLink(atPath: path) else { break }
            path = target.hasPrefix("/") ? target : (path.lastIndex(of: "/").map { String(path[...$0]) } ?? "") + target
        }
        return path
    }

    private static func removeFileOnFatalSignal(at path: String) {
        temporaryPathAddress.store(Int(bitPattern: strdup(path)), ordering: .releasing)
        for number in fatalSignals {
            let previous = signal(number) { number in
                let address = BackupDestination.temporaryPathAddress.load(ordering: .acquiring)
                if let path = UnsafePointer<CChar>(bitPattern: address) { unlink(path) }
                signal(number, SIG_DFL)
                raise(number)
            }
            // A signal that was ignored, for example by `nohup`, stays ignored.
            if let previous { signal(number, previous) }
        }
    }

    private static func cannotWriteError(path: String) -> CommandFailure {
        CommandFailure("cannot write \(path): \(String(cString: strerror(errno)))")
    }
}
