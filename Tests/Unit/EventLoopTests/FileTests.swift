import ApusValueCollector
import Foundation
import Glibc
import Testing

@testable import ApusEventLoop

/// Runs `body` with a temporary directory, and removes the directory and its contents afterwards.
func withTemporaryDirectory(_ body: (String) async throws -> Void) async throws {
    let path = FileManager.default.temporaryDirectory.appendingPathComponent("apus-\(UUID().uuidString)").path
    try FileManager.default.createDirectory(atPath: path, withIntermediateDirectories: true)
    defer { try? FileManager.default.removeItem(atPath: path) }  // Best-effort cleanup.
    try await body(path)
}

struct FileTests {
    @Test func replaceOverwritesWholeFile() async throws {
        try await withTemporaryDirectory { directory in
            let path = directory + "/promise"
            #expect(try DurableFile.read(path, upTo: 100) == nil)
            try DurableFile.replaceFile(at: path, with: [1, 2, 3])
            #expect(try DurableFile.read(path, upTo: 100) == [1, 2, 3])
            try DurableFile.replaceFile(at: path, with: [])
            #expect(try DurableFile.read(path, upTo: 100) == [])
            let large = (0..<100_000).map { UInt8(truncatingIfNeeded: $0) }
            try DurableFile.replaceFile(at: path, with: large)
            #expect(try DurableFile.read(path, upTo: 100_000) == large)
            let names = try FileManager.default.contentsOfDirectory(atPath: directory).sorted()
            #expect(names == ["promise", "promise" + DurableFile.temporarySuffix])
        }
    }

    @Test func readRejectsFileOverLimit() async throws {
        try await withTemporaryDirectory { directory in
            try DurableFile.replaceFile(at: directory + "/f", with: [UInt8](repeating: 0, count: 101))
            let error = #expect(throws: SystemError.self) { try DurableFile.read(directory + "/f", upTo: 100) }
            #expect(error?.code == EFBIG)
        }
    }

    /// Address 0 of a process is not mapped, so reading it gives an I/O error.
    @Test(arguments: [("/proc/self/mem", EIO), ("/", EISDIR)])
    func readErrorIsNotTreatedAsEndOfFile(path: String, code: Int32) {
        let error = #expect(throws: SystemError.self) { try DurableFile.read(path, upTo: 100) }
        #expect(error?.code == code)
    }

    /// On procfs, `fsync` fails with EINVAL.
    @Test func syncIgnoresDirectoryThatDoesNotSupportIt() throws { try DurableFile.sync(directory: "/proc") }

    @Test func missingDirectoryErrorIncludesPath() async throws {
        try await withTemporaryDirectory { directory in
            let path = directory + "/missing/f"
            let error = #expect(throws: SystemError.self) { try DurableFile.replaceFile(at: path, with: [1]) }
            #expect(error?.code == ENOENT)
            #expect(error?.description.contains(path) == true)
        }
    }

    @Test func replaceFailsInReadOnlyDirectory() async throws {
        try await withTemporaryDirectory { directory in
            chmod(directory, 0o500)
            defer { chmod(directory, 0o700) }
            // Root may write anywhere, so this thread accesses files as nobody. For other users, the call has no effect.
            let symbol = try #require(dlsym(nil, "setfsuid") as UnsafeMutableRawPointer?)
            let setFileSystemUser = unsafeBitCast(symbol, to: (@convention(c) (uid_t) -> Int32).self)
            _ = setFileSystemUser(65534)
            defer { _ = setFileSystemUser(geteuid()) }
            let error = #expect(throws: SystemError.self) {
                try DurableFile.replaceFile(at: directory + "/f", with: [1])
            }
            #expect(error?.code == EACCES)
        }
    }

    /// `/proc` rejects new files from every user, including root.
    @Test func replaceFailsOnFileSystemThatRejectsNewFiles() async throws {
        #expect(throws: SystemError.self) { try DurableFile.replaceFile(at: "/proc/apus", with: [1]) }
    }

    @Test func reserveAllocatesSpaceWithoutChangingLength() async throws {
        try await withTemporaryDirectory { directory in
            let descriptor = try DurableFile.openDescriptor(at: directory + "/f", flags: O_RDWR | O_CREAT | O_CLOEXEC)
            defer { close(descriptor) }
            let result = DurableFile.reserveSpace(bytes: 1 << 20, for: descriptor)
            var status = stat()
            #expect(fstat(descriptor, &status) == 0)
            #expect(status.st_size == 0)
            #expect(result == 0 && status.st_blocks * 512 >= 1 << 20, "this file system does not preallocate space")
            #expect(DurableFile.reserveSpace(bytes: 1, for: -1) == -1 && errno == EBADF)
        }
    }

    @Test func syncSucceedsOnlyForExistingDirectory() async throws {
        try await withTemporaryDirectory { directory in
            try DurableFile.sync(directory: directory)
            let error = #expect(throws: SystemError.self) { try DurableFile.sync(directory: directory + "/missing") }
            #expect(error?.code == ENOENT)
        }
    }

    @Test func fileStoreReplacesFilesAsynchronously() async throws {
        try await withTemporaryDirectory { directory in
            try await withLoop { loop in
                let record = ValueCollector<Bool>()
                loop.execute {
                    let store = FileStore(on: loop)
                    for number in 0..<100 {
                        store.replaceFile(directory + "/f", with: [UInt8(number)]) { result in
                            if case .success = result { record.append(loop.isCurrent) }
                        }
                    }
                    store.replaceFile(directory + "/g", with: [1]) { _ in record.append(loop.isCurrent) }
                    #expect(record.values == [])
                }
                let completions = try await record.wait(count: 101)
                #expect(completions == [Bool](repeating: true, count: 101))
                let newest = try DurableFile.read(directory + "/f", upTo: 1)
                #expect(newest == [99])
                let other = try DurableFile.read(directory + "/g", upTo: 1)
                #expect(other == [1])
            }
        }
    }

    /// When a completion runs, the file contains the bytes of that call or of a later one.
    @Test func completionRunsAfterBytesAreWritten() async throws {
        try await withTemporaryDirectory { directory in
            try await withLoop { loop in
                let record = ValueCollector<Bool>()
                let store = LoopBound(sending: FileStore(on: loop), to: loop)
                for number in 0..<50 {
                    loop.execute {
                        store.value.replaceFile(directory + "/f", with: [UInt8(number)]) { _ in
                            // A missing file or a read error yields nil, which fails the expectation below.
                            let present = (try? DurableFile.read(directory + "/f", upTo: 1))?.first
                            record.append(present.map { $0 >= UInt8(number) } ?? false)
                        }
                    }
                }
                let completions = try await record.wait(count: 50)
                #expect(completions == [Bool](repeating: true, count: 50))
            }
        }
    }

    @Test func failedReplaceIsReportedAndNextOneSucceeds() async throws {
        try await withTemporaryDirectory { directory in
            try await withLoop { loop in
                let record = ValueCollector<Int32>()
                let store = LoopBound(sending: FileStore(on: loop), to: loop)
                loop.execute {
                    store.value.replaceFile(directory + "/missing/f", with: [1]) { result in
                        if case .failure(let error) = result { record.append(error.code) }
                    }
                }
                #expect(try await record.wait(count: 1) == [ENOENT])
                try FileManager.default.createDirectory(
                    atPath: directory + "/missing", withIntermediateDirectories: true)
                loop.execute {
                    store.value.replaceFile(directory + "/missing/f", with: [1]) { result in
                        if case .success = result { record.append(0) }
                    }
                }
                #expect(try await record.wait(count: 2) == [ENOENT, 0])
            }
        }
    }

    @Test func pendingReplacementsAreBounded() async throws {
        try await withTemporaryDirectory { directory in
            try await withLoop { loop in
                let record = ValueCollector<Int32>()
                loop.execute {
                    let store = FileStore(on: loop)
                    for _ in 0..<FileStore.maxWaiters + 2 {
                        store.replaceFile(directory + "/f", with: [1]) { result in
                            if case .failure(let error) = result { record.append(error.code) } else { record.append(0) }
                        }
                    }
                }
                let codes = try await record.wait(count: FileStore.maxWaiters + 2)
                #expect(codes.filter { $0 == EBUSY }.count == 1)
                #expect(codes.filter { $0 == 0 }.count == FileStore.maxWaiters + 1)
            }
        }
    }

    @Test func shutdownWaitsForPendingWrites() async throws {
        try await withTemporaryDirectory { directory in
            let loop = try EventLoop(name: "test")
            loop.start()
            let record = ValueCollector<String>()
            try await loop.run {
                let store = FileStore(on: loop)
                for name in ["a", "b", "c"] {
                    store.replaceFile(directory + "/" + name, with: [1]) { _ in record.append(name) }
                }
            }
            await loop.shutdown()
            #expect(record.values.sorted() == ["a", "b", "c"])
        }
    }

    @Test func directoryLockIsExclusive() async throws {
        try await withTemporaryDirectory { directory in
            let lock = try DirectoryLock(directory)
            let conflict = #expect(throws: DirectoryLock.Conflict.self) { _ = try DirectoryLock(directory) }
            #expect(conflict?.holderPID == getpid())
            #expect(conflict?.description.contains("in use by process \(getpid())") == true)
            lock.release()
            lock.release()
            let again = try DirectoryLock(directory)
            again.release()
        }
    }

    @Test func directoryCanBeBorrowedOnlyWhileNoNodeUsesIt() async throws {
        try await withTemporaryDirectory { directory in
            #expect(throws: SystemError.self, "no node has used it") { try DirectoryLock.borrow(directory) {} }
            let lock = try DirectoryLock(directory)
            #expect(throws: SystemError.self) { try DirectoryLock.borrow(directory) {} }
            lock.release()
            let secondBorrower = try DirectoryLock.borrow(directory) { try? DirectoryLock.borrow(directory) { true } }
            #expect(secondBorrower == nil)
            try DirectoryLock(directory).release()
        }
    }

    @Test func lockConflictReportsHolderProcess() async throws {
        try await withTemporaryDirectory { directory in
            let holder = Process()
            holder.executableURL = URL(fileURLWithPath: "/bin/sh")
            holder.arguments = ["-c", "exec 9>\(directory)/lock; flock 9; echo $$ >&9; echo ready; read line"]
            let input = Pipe()
            let output = Pipe()
            holder.standardInput = input
            holder.standardOutput = output
            try holder.run()
            defer {
                holder.terminate()
                holder.waitUntilExit()
            }
            #expect(output.fileHandleForReading.availableData == Data("ready\n".utf8))
            let conflict = #expect(throws: DirectoryLock.Conflict.self) { _ = try DirectoryLock(directory) }
            #expect(conflict?.holderPID == holder.processIdentifier)
        }
    }

    @Test func lockingMissingDirectoryFails() async throws {
        #expect(throws: SystemError.self) { _ = try DirectoryLock("/nonexistent/apus") }
    }

    @Test func hostNamesAreResolvedAsynchronously() async throws {
        try await withLoop { loop in
            let record = ValueCollector<[String]>()
            loop.execute {
                loop.resolveHost("127.0.0.1") { record.append((try? $0.get()) ?? []) }
                loop.resolveHost("localhost") { record.append((try? $0.get()) ?? []) }
                loop.resolveHost("name.invalid") { result in
                    guard case .failure(let error) = result else { return record.append(["found"]) }
                    record.append([error.description.contains("name.invalid") ? "failed" : "unnamed"])
                }
            }
            let results = try await record.wait(count: 3)
            #expect(results.contains(["127.0.0.1"]))
            #expect(results.contains { $0 == ["failed"] })
            #expect(results.contains { $0.contains("127.0.0.1") || $0.contains("::1") })
        }
    }
}
