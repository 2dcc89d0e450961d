/// Formats a count with the singular or plural noun: `1 task`, `2 tasks`.
///
/// - Parameter plural: The plural form, if it is not the singular followed by `s`.
package func pluralize(_ count: some BinaryInteger, _ singular: String, plural: String? = nil) -> String {
    "\(count) " + (count == 1 ? singular : plural ?? singular + "s")
}
