import ApusEventLoop
import ApusPrimitives
import Dispatch
import Foundation
import Synchronization
import Testing

@testable import ApusJournal

/// Runs `body` with a temporary directory, and removes the directory and its contents afterwards.
func withTemporaryDirectory<Value>(_ body: (String) async throws -> Value) async throws -> Value {
    let path = FileManager.default.temporaryDirectory.appendingPathComponent("apus-\(UUID().uuidString)").path
    try FileManager.default.createDirectory(atPath: path, withIntermediateDirectories: true)
    defer { try? FileManager.default.removeItem(atPath: path) }  // Best-effort cleanup.
    return try await body(path)
}

/// Runs `body` with a started event loop, and shuts the loop down afterwards even if `body` throws.
func withLoop<Value>(_ body: (EventLoop) async throws -> Value) async throws -> Value {
    let loop = try EventLoop(name: "test")
    loop.start()
    let result: Result<Value, any Error>
    do { result = .success(try await body(loop)) } catch { result = .failure(error) }
    await loop.shutdown()
    return try result.get()
}

extension EventLoop {
    /// Runs `body` on the loop, and returns the value that `body` passes to its callback. The callback must be called
    /// once.
    func wait<Value: Sendable>(_ body: @escaping @Sendable (@escaping @Sendable (Value) -> Void) -> Void) async -> Value
    {
        await withCheckedContinuation { continuation in
            execute { body { continuation.resume(returning: $0) } }
        }
    }
}

extension Journal {
    /// Recovers and opens a journal in a real directory.
    static func open(
        _ directory: String, on loop: EventLoop, _ settings: JournalSettings = JournalSettings(segmentBytes: 1 << 20),
        calls: SystemCalls = SystemCalls(), observe: @escaping @Sendable (JournalEvent) -> Void = { _ in }
    ) throws -> LoopBound<Journal> {
        let volume = DiskVolume(directory, on: loop, calls: calls)
        let recovered = try Journal.recover(volume, identity: owner, onReplayedItem: { _ in })
        let journal = LoopBound(
            sending: Journal(recovered, on: volume, scheduler: loop, settings: settings, observe: observe), to: loop)
        loop.execute { journal.value.start() }
        return journal
    }

    /// Recovers the journal in a directory and returns its records.
    static func records(_ directory: String) throws -> [[UInt8]] {
        var records: [[UInt8]] = []
        _ = try recover(DiskVolume(directory), identity: owner) { item in
            if case .record(let bytes, _, _, _) = item { records.append(Array(bytes)) }
        }
        return records
    }
}
