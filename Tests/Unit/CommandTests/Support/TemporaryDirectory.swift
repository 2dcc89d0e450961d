import Foundation

/// A unique directory for a test, which is removed on deinitialization.
final class TemporaryDirectory: Sendable {
    let path: String

    init() throws {
        path = FileManager.default.temporaryDirectory.appending(path: "apus-test-\(UUID().uuidString)").path
        try FileManager.default.createDirectory(atPath: path, withIntermediateDirectories: true)
    }

    deinit {
        // If removal fails, the system eventually cleans up its temporary directory.
        try? FileManager.default.removeItem(atPath: path)
    }
}
