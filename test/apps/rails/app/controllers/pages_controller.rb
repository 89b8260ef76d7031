class PagesController < ActionController::Base
  # The tag fails unless yarn has built the stylesheet.
  def show
    render inline: '<%= stylesheet_link_tag "built" %><h1>Hello from Ruby on Rails</h1>'
  end
end
