import ApusEventLoop
package import ApusHistory
import Dispatch
import Foundation
import Glibc

/// The directory that holds a node's history and archive, and the threads that access those files.
package struct HistoryPlatform: Sendable {
    /// A serial job queue. Jobs in one lane run in order, and lanes run independently.
    package enum Lane: Int, CaseIterable, Sendable {
        case history
        case writing
        case searching
    }

    let directory: any HistoryDirectory
    /// Runs a job on the given serial queue, off the event loop.
    let run: @Sendable (Lane, @escaping @Sendable () -> Void) -> Void

    package init(
        directory: any HistoryDirectory, run: @escaping @Sendable (Lane, @escaping @Sendable () -> Void) -> Void
    ) {
        self.directory = directory
        self.run = run
    }

    /// Creates a platform that stores its files in the subdirectory `past` of the data directory. File access uses
    /// dedicated threads, so that libuv's thread pool stays free for the journal.
    init(dataDirectory: String) {
        let queues = Lane.allCases.map { DispatchQueue(label: "apus.past.\($0)", qos: .utility) }
        self.init(directory: DiskHistoryDirectory(path: dataDirectory + "/past")) {
            queues[$0.rawValue].async(execute: $1)
        }
    }
}

/// A directory on disk that is created when the first file is written.
private struct DiskHistoryDirectory: HistoryDirectory {
    let path: String

    func fileSizes() throws -> [String: Int] {
        guard access(path, F_OK) == 0 else { return [:] }
        var sizes: [String: Int] = [:]
        for name in try FileManager.default.contentsOfDirectory(atPath: path) {
            var status = stat()
            guard lstat("\(path)/\(name)", &status) == 0, status.st_mode & S_IFMT == S_IFREG else { continue }
            sizes[name] = Int(status.st_size)
        }
        return sizes
    }

    func readFile(named name: String, from offset: Int, count: Int) throws -> [UInt8]? {
        guard
            let file = try performSystemCall(operationName: "read", fileName: name, { open($0, O_RDONLY | O_CLOEXEC) })
        else { return nil }
        defer { close(file) }
        let length = max(0, min(count, Int(lseek(file, 0, SEEK_END)) - offset))
        return try [UInt8](unsafeUninitializedCapacity: length) { buffer, filled in
            while filled < length {
                let start = filled
                let got = try performSystemCall(operationName: "read", fileName: name) { _ in
                    pread(file, buffer.baseAddress?.advanced(by: start), length - start, offset + start)
                }
                guard let got, got > 0 else { return }
                filled += got
            }
        }
    }

    func append(_ bytes: [UInt8], toFile name: String) throws {
        func openForAppend() throws -> Int32? {
            try performSystemCall(operationName: "write", fileName: name) {
                open($0, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0o600)
            }
        }
        var found = try openForAppend()
        if found == nil {
            // Ignore the result of `mkdir`: another thread may have just created the directory, and opening the file
            // reports any real error.
            mkdir(path, 0o700)
            found = try openForAppend()
        }
        guard let file = found else { throw SystemError(operation: "create the directory \(path)", code: ENOENT) }
        defer { close(file) }
        var written = 0
        while written < bytes.count {
            let more = try performSystemCall(operationName: "write", fileName: name) { _ in
                bytes[written...].withUnsafeBytes { write(file, $0.baseAddress, $0.count) }
            }
            guard let more, more > 0 else { throw SystemError(operation: "write \(path)/\(name)", code: EIO) }
            written += more
        }
    }

    func renameFile(_ name: String, to newName: String) throws {
        _ = try performSystemCall(operationName: "rename", fileName: name) { Glibc.rename($0, "\(path)/\(newName)") }
    }

    func removeFile(named name: String) throws {
        _ = try performSystemCall(operationName: "remove", fileName: name) { unlink($0) }
    }

    /// Runs a system call on a file and retries it after `EINTR`. Returns nil if the file does not exist.
    private func performSystemCall<Value: SignedInteger>(
        operationName operation: String, fileName name: String, _ body: (String) -> Value
    )
        throws -> Value?
    {
        let file = "\(path)/\(name)"
        while true {
            let value = body(file)
            let code = errno
            if value >= 0 { return value }
            if code == ENOENT { return nil }
            guard code == EINTR else { throw SystemError(operation: "\(operation) \(file)", code: code) }
        }
    }
}
