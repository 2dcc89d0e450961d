/// A text of a node, or of this program, with its hints as the user would type them: `apus recover` may be `./cluster recover`.
func asCalled(_ text: String, by name: String = calledAs) -> String {
    name == "apus"
        ? text : text.replacing("`apus ", with: "`\(name) ").replacing("first: apus ", with: "first: \(name) ")
}
