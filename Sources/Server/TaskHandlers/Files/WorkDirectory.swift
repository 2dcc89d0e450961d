import ApusEventLoop
import ApusTaskExecution
import Foundation

/// The directory to which the file access of handlers is confined.
///
/// Paths are relative and separated by `/`. They are opened one component at a time from the directory's descriptor,
/// without following symbolic links. As a result, `..`, an absolute path or a symbolic link cannot lead outside the
/// directory, even if the tree changes concurrently. The directory itself is chosen by the operator, and may be a link.
struct WorkDirectory: Sendable {
    let path: String

    init(_ path: String) { self.path = path }

    /// Splits `relativePath` into its components. Throws unless the path is relative and stays inside the work
    /// directory.
    static func validatedComponents(ofPath relativePath: String, errorLocation: String) throws(HandlerError) -> [String]
    {
        func invalidPathError(_ reason: String) -> HandlerError {
            .invalidPayload(
                "\(errorLocation) is \"\(relativePath)\": \(reason); expected a relative path inside the work directory"
            )
        }
        if relativePath.isEmpty { throw invalidPathError("the path is empty") }
        if relativePath.utf8.first == UInt8(ascii: "/") { throw invalidPathError("the path is absolute") }
        let components = relativePath.split(separator: "/", omittingEmptySubsequences: false).map(String.init)
        if components.count > HandlerLimits.pathComponents {
            throw invalidPathError("the path has more than \(HandlerLimits.pathComponents) components")
        }
        for component in components {
            if component.isEmpty || component == "." || component == ".." {
                throw invalidPathError("the component \"\(component)\" is not allowed")
            }
            if component.utf8.count > 255 || component.utf8.contains(0) {
                throw invalidPathError("a component is longer than 255 bytes or contains a NUL character")
            }
        }
        return components
    }

    /// Opens a regular file for reading.
    func openFile(_ relativePath: String, errorLocation: String) throws -> Descriptor {
        let components = try Self.validatedComponents(ofPath: relativePath, errorLocation: errorLocation)
        // Forbid tasks to read files in the `outbox` directory. That directory contains the email of all queues,
        // including queues that the submitter's API token cannot access.
        guard components.count == 1 || components[0] != "outbox" else {
            throw HandlerError.invalidPayload(
                "\(errorLocation) is \"\(relativePath)\": tasks are not allowed to read the email outbox directory")
        }
        let parent = try openParentDirectory(
            ofPathComponents: components, errorLocation: errorLocation, createsIfMissing: false)
        // Without O_NONBLOCK, opening a named pipe would block until it has a writer.
        let flags = O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC
        let file = try parent.openChild(
            named: components[components.count - 1], flags: flags, mode: 0, errorLocation: errorLocation)
        _ = try file.regularFileSize(errorLocation: errorLocation)
        return file
    }

    /// Reads a whole regular file. Throws if it is larger than `limit` bytes.
    func readFile(_ relativePath: String, errorLocation: String, maxBytes limit: Int) throws -> [UInt8] {
        let file = try openFile(relativePath, errorLocation: errorLocation)
        let size = try file.regularFileSize(errorLocation: errorLocation)
        guard size <= limit else {
            throw HandlerError(
                type: "too_large", message: "\(errorLocation) is \(size) bytes, which exceeds the limit of \(limit)",
                isRetryable: false)
        }
        return try file.readToEnd(maxBytes: limit, errorLocation: errorLocation)
    }

    /// Writes a file atomically and durably by renaming a temporary file, and creates missing parent directories. Each
    /// attempt has its own temporary file, whose name starts with a dot. An attempt that is killed leaves its temporary
    /// file behind.
    func write(_ bytes: [UInt8], to relativePath: String, for attempt: TaskAttempt) throws {
        let components = try Self.validatedComponents(ofPath: relativePath, errorLocation: "the output file name")
        let parent = try openParentDirectory(
            ofPathComponents: components, errorLocation: relativePath, createsIfMissing: true)
        let final = components[components.count - 1]
        let temporary = ".\(attempt.id).\(attempt.token).\(attempt.node).tmp"
        do {
            let flags = O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW | O_CLOEXEC
            let file = try parent.openChild(named: temporary, flags: flags, mode: 0o644, errorLocation: relativePath)
            try file.write(bytes, errorLocation: relativePath)
            guard fdatasync(file.number) == 0 else {
                throw Descriptor.errnoError(failedAction: "sync", errorLocation: relativePath)
            }
            guard renameat(parent.number, temporary, parent.number, final) == 0 else {
                throw Descriptor.errnoError(failedAction: "rename", errorLocation: relativePath)
            }
        } catch {
            // Ignore a cleanup failure, because the original error is the one to report.
            _ = unlinkat(parent.number, temporary, 0)
            throw error
        }
        // Without this sync, a power loss could undo the rename after the task was reported as completed.
        guard DurableFile.sync(openDirectory: parent.number) == 0 else {
            throw Descriptor.errnoError(failedAction: "sync the directory of", errorLocation: relativePath)
        }
    }

    /// Appends `line` with a single write, so that lines from different processes never interleave. Throws if the file
    /// would exceed `limit` bytes.
    func append(_ line: [UInt8], to relativePath: String, errorLocation: String, maxFileBytes limit: Int) throws {
        let components = try Self.validatedComponents(ofPath: relativePath, errorLocation: errorLocation)
        let parent = try openParentDirectory(
            ofPathComponents: components, errorLocation: errorLocation, createsIfMissing: true)
        let flags = O_WRONLY | O_CREAT | O_APPEND | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC
        let file = try parent.openChild(
            named: components[components.count - 1], flags: flags, mode: 0o644, errorLocation: errorLocation)
        guard try file.regularFileSize(errorLocation: errorLocation) + line.count <= limit else {
            throw HandlerError(
                type: "too_large",
                message:
                    "\(errorLocation): the file has reached the limit of \(limit) bytes; delete it or use another file",
                isRetryable: false)
        }
        let written = line.withUnsafeBytes { Foundation.write(file.number, $0.baseAddress, $0.count) }
        guard written == line.count else {
            throw Descriptor.errnoError(failedAction: "append to", errorLocation: errorLocation)
        }
    }

    /// Opens the directory that contains the file at the path `components`.
    private func openParentDirectory(
        ofPathComponents components: [String], errorLocation: String, createsIfMissing: Bool
    ) throws -> Descriptor {
        let flags = O_RDONLY | O_DIRECTORY | O_CLOEXEC
        if createsIfMissing, mkdir(path, 0o755) != 0, errno != EEXIST {
            throw Descriptor.errnoError(failedAction: "create the work directory for", errorLocation: errorLocation)
        }
        var directory = try Descriptor(
            Foundation.open(path, flags), action: "open the work directory for", errorLocation: errorLocation)
        for component in components.dropLast() {
            if createsIfMissing, mkdirat(directory.number, component, 0o755) != 0, errno != EEXIST {
                throw Descriptor.errnoError(
                    failedAction: "create the directory \(component) for", errorLocation: errorLocation)
            }
            directory = try directory.openChild(
                named: component, flags: flags | O_NOFOLLOW, mode: 0, errorLocation: errorLocation)
        }
        return directory
    }
}
