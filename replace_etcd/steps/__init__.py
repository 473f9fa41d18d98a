"""What every activity is made of: the declaration of a step, its dependencies, and the form of its errors."""
