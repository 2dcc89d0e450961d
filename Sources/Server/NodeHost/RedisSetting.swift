package import ApusRegistry
import Foundation

/// The `redis` setting: a URL, or the path of a file that contains the URL.
package struct RedisSetting {
    /// The file that the setting names. Any other value is parsed as a URL, so that an invalid value gets the URL
    /// parser's error, which describes the expected format.
    package let file: String?
    private let text: String

    package init(_ text: String) {
        self.text = text
        file = !text.contains("://") && access(text, F_OK) == 0 ? text : nil
    }

    package func readURL() throws -> RedisURL {
        guard let file else { return try RedisURL(text) }
        let contents = String(decoding: try WatchedFiles(paths: [file]).read()[0], as: UTF8.self)
        return try RedisURL(contents.trimmingCharacters(in: .whitespacesAndNewlines))
    }
}
